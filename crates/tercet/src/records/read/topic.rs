//! Prints all partitions of a topic, and stores the offsets of its consumer. The client's [`TopicReader`] merges
//! the records. One partition alone is read as a stream, which shares its pages with other followers.

use std::time::Duration;

use tercet_client::{ApiError, Start, StreamHandle, TopicOffsets, TopicReader, TopicRecord, v1};
use tokio::task::spawn_blocking;

use super::format::Format;
use super::outage::Outage;
use super::stream::{End, Printer};
use super::{Selection, await_delivered};
use crate::groups::check_no_members;
use crate::output::{Failure, read_failure};
use crate::topics::partitions_of;

/// How often the follower of a single partition looks for more.
const POLL: Duration = Duration::from_secs(2);
/// The most records in one write. The lines of small records then stay in the processor's cache.
const WRITE_RECORDS: usize = 1024;

pub(super) async fn print(
    topic: &StreamHandle,
    mut what: Selection,
    format: Format,
) -> anyhow::Result<()> {
    let streams = partitions_of(topic, what.options.local).await?;
    let count = streams.len();
    what.partition_count = count.try_into().ok();
    if let Some(name) = &what.consumer {
        check_no_members(topic, name).await.map_err(|why| Failure::new(1, why))?;
    }
    let open = |number: u32| {
        let partition = topic.partition(number).with_id(streams[number as usize].id);
        Printer::open(partition, what.of_partition(topic, number), format)
    };
    let name = topic.name();
    match (what.partition, what.start) {
        (Some(number), _) if number as usize >= count => {
            let why =
                format!("the topic {name} has no partition {number}: see tercet topics {name}");
            Err(Failure::new(1, why).into())
        }
        (Some(number), _) => open(number).await?.finish().await,
        (None, _) if count == 1 && what.options.follow => {
            follow_from_one(topic, open(0).await?).await
        }
        (None, _) if count == 1 => open(0).await?.finish().await,
        (None, Start::Seq(_)) => {
            let why = format!(
                "{name} has {count} partitions, each with its own offsets: add --partition"
            );
            Err(Failure::new(2, why).into())
        }
        (None, _) => TopicPrinter::open(topic, &streams, what, format).await?.finish().await,
    }
}

/// Follows the only partition of a topic, and all partitions once it has more.
pub(super) async fn follow_from_one(
    topic: &StreamHandle,
    mut first: Printer,
) -> anyhow::Result<()> {
    let grown = async {
        loop {
            tokio::time::sleep(POLL).await;
            // An error counts as no news: the printer reports an outage.
            if topic.partition_count().await.is_ok_and(|count| count > 1) {
                return;
            }
        }
    };
    if first.print_until(grown).await? == End::Done {
        return Ok(());
    }
    TopicPrinter::after(topic, first).finish().await
}

/// Prints records of a topic with so many partitions. Returns the format, which remembers its warnings.
fn print_records(
    records: &[TopicRecord],
    count: u32,
    mut format: Format,
) -> std::io::Result<Format> {
    let mut lines = Vec::new();
    for part in records.chunks(WRITE_RECORDS) {
        lines.clear();
        let broken = format.of_lines.add_topic_page(part, count, &mut lines);
        format.note_break(broken);
        format.print(&lines)?;
    }
    Ok(format)
}

struct TopicPrinter {
    topic: StreamHandle,
    what: Selection,
    reader: TopicReader,
    offsets: Option<TopicOffsets>,
    /// Whether all records that the reader has returned were written out, and for a consumer also taken.
    is_delivered: bool,
    format: Format,
    outage: Outage,
}

impl TopicPrinter {
    async fn open(
        topic: &StreamHandle,
        streams: &[v1::StreamInfo],
        what: Selection,
        format: Format,
    ) -> anyhow::Result<Self> {
        let Some(name) = &what.consumer else {
            let reader = TopicReader::new(topic, streams, what.start, what.options);
            return Ok(Self::new(topic, what, reader, None, format));
        };
        // A consumer that may not store its offsets would repeat its first records at each start.
        let first = topic.partition(0).with_id(streams[0].id);
        first.info_for_consumer(name).await.map_err(|error| read_failure(&error))?;
        let offsets = TopicOffsets::new(topic, streams, name);
        let reader = offsets.read(what.options);
        Ok(Self::new(topic, what, reader, Some(offsets), format))
    }

    /// Goes on where the printer of the first partition has ended. The reader finds the further partitions.
    fn after(topic: &StreamHandle, first: Printer) -> Self {
        let Printer { mut what, reader, offset, format, .. } = first;
        let offsets = offset.map(|offset| TopicOffsets::of_first(topic, offset));
        let reader = match &offsets {
            Some(offsets) => offsets.read(what.options),
            None => {
                let id = reader.stream().id().expect("a reader knows its stream");
                let streams = [v1::StreamInfo { id, ..Default::default() }];
                what.options.purged_seq = Some(reader.purged_seq());
                TopicReader::new(topic, &streams, Start::Seq(reader.position()), what.options)
            }
        };
        Self::new(topic, what, reader, offsets, format)
    }

    fn new(
        topic: &StreamHandle,
        what: Selection,
        reader: TopicReader,
        offsets: Option<TopicOffsets>,
        format: Format,
    ) -> Self {
        let what = what.of_partition(topic, 0);
        let outage = Outage::default();
        Self { topic: topic.clone(), what, reader, offsets, is_delivered: false, format, outage }
    }

    /// Prints all records. A follower ends at Ctrl-C.
    async fn finish(mut self) -> anyhow::Result<()> {
        if !self.what.options.follow {
            return self.run().await;
        }
        tokio::select! {
            failed = self.run() => failed?,
            _ = tokio::signal::ctrl_c() => {}
        }
        if let Some(offsets) = self.offsets.as_mut().filter(|_| self.is_delivered) {
            offsets.store(&self.reader).await.map_err(|error| self.what.store_failure(&error))?;
        }
        Ok(())
    }

    async fn run(&mut self) -> anyhow::Result<()> {
        loop {
            let page = match self.reader.poll().await {
                Ok(page) => page,
                Err(error) if self.waits_after(&error)? => continue,
                Err(error) => return Err(self.failure(&error)),
            };
            self.outage.is_announced = false;
            let is_at_end = page.is_none();
            self.deliver(page.unwrap_or_default()).await?;
            // The offsets also move across holes, so they are stored even without a record.
            self.store_offsets().await?;
            if is_at_end {
                return Ok(());
            }
        }
    }

    /// Prints records on another thread, while the reader fetches the next ones.
    async fn deliver(&mut self, records: Vec<TopicRecord>) -> std::io::Result<()> {
        if records.is_empty() {
            self.is_delivered = true;
            return Ok(());
        }
        self.is_delivered = false;
        let format = self.format;
        let count = self.reader.partition_count();
        let printing = spawn_blocking(move || print_records(&records, count, format));
        let printed = async { printing.await? };
        let reading = async {
            self.reader.read_ahead().await;
            Ok(())
        };
        (self.format, ()) = tokio::try_join!(printed, reading)?;
        if self.offsets.is_some() {
            await_delivered().await?;
        }
        self.is_delivered = true;
        Ok(())
    }

    async fn store_offsets(&mut self) -> anyhow::Result<()> {
        while let Some(offsets) = &mut self.offsets {
            let Err(error) = offsets.store(&self.reader).await else { break };
            if !self.waits_after(&error)? {
                return Err(self.what.store_failure(&error));
            }
        }
        Ok(())
    }

    fn waits_after(&mut self, error: &ApiError) -> anyhow::Result<bool> {
        self.outage.waits_after(error, self.topic.client(), &self.what, None)
    }

    /// Converts the error of a read, with the remedy for the partition that it names.
    fn failure(&self, error: &ApiError) -> anyhow::Error {
        let suffix = error.stream().and_then(|name| name.split_once(':'));
        let number = suffix.and_then(|(_, number)| number.parse().ok()).unwrap_or(0);
        self.what.of_partition(&self.topic, number).failure(error)
    }
}
