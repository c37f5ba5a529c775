//! Prints the records of one stream, and stores the position of its consumer.

use std::time::{Duration, Instant};

use tercet_client::{ApiError, ConsumerOffset, Reader, Start, StreamHandle, v1};

use super::format::Format;
use super::outage::Outage;
use super::{Selection, await_delivered};
use crate::output::{self, read_failure};

/// A read that has an end stores its position so often. A commit takes longer than a page.
const STORE_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Printer {
    pub(super) what: Selection,
    pub(super) reader: Reader,
    pub(super) offset: Option<ConsumerOffset>,
    /// The position after the records that were written out, and for a consumer also taken.
    printed: Option<u64>,
    pub(super) format: Format,
    outage: Outage,
}

/// Why a printer has ended without an error.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum End {
    /// It has printed all, or Ctrl-C was pressed.
    Done,
    /// Its caller wants to go on in another way.
    HandedOver,
}

impl Printer {
    pub(super) async fn open(
        mut stream: StreamHandle,
        mut what: Selection,
        format: Format,
    ) -> anyhow::Result<Self> {
        let mut offset = None;
        if let Some(name) = &what.consumer {
            let info =
                stream.info_for_consumer(name).await.map_err(|error| read_failure(&error))?;
            let found = offset.insert(ConsumerOffset::new(&stream, &info, name));
            (stream, what.start) = (stream.with_id(info.id), found.start());
        }
        let can_do_with_values = what.is_plain() && what.forms.key_as.is_none();
        what.options.values_only = can_do_with_values && !format.is_json();
        let reader = match &mut offset {
            Some(offset) => offset.read(what.options).await,
            None => stream.read_with(what.start, what.options).await,
        };
        let reader = reader.map_err(|error| what.start_failure(&error))?;
        Ok(Self { what, reader, offset, printed: None, format, outage: Outage::default() })
    }

    /// Prints all records. A follower ends at Ctrl-C.
    pub(super) async fn finish(mut self) -> anyhow::Result<()> {
        self.print_until(std::future::pending()).await.map(drop)
    }

    /// Does the same, but also ends between two pages once `handover` completes.
    pub(super) async fn print_until(
        &mut self,
        handover: impl Future<Output = ()>,
    ) -> anyhow::Result<End> {
        if !self.what.options.follow {
            return self.run(handover).await;
        }
        let end = tokio::select! {
            ended = self.run(handover) => ended?,
            _ = tokio::signal::ctrl_c() => End::Done,
        };
        if let Some((offset, printed)) = self.offset.as_mut().zip(self.printed) {
            offset.store(printed).await.map_err(|error| self.what.store_failure(&error))?;
        }
        Ok(end)
    }

    async fn run(&mut self, handover: impl Future<Output = ()>) -> anyhow::Result<End> {
        let bar = if output::goes_to_a_file() && !self.what.options.follow {
            output::progress(self.reader.end().saturating_sub(self.reader.position()), "reading")
        } else {
            indicatif::ProgressBar::hidden()
        };
        let mut handover = std::pin::pin!(handover);
        let mut lines = Vec::new();
        let first_seq = self.reader.position();
        let mut stored_at = Instant::now();
        loop {
            let position = self.reader.position();
            let next = tokio::select! {
                biased;
                () = &mut handover => return Ok(End::HandedOver),
                next = self.next_page() => next,
            };
            let page = match next {
                Ok(Some(page)) => page,
                Ok(None) => {
                    // The consumer of a topic has an offset in each partition, even without a record.
                    if self.reader.position() > first_seq || self.what.partition.is_some() {
                        self.store_position(self.reader.position()).await?;
                    }
                    return Ok(End::Done);
                }
                Err(error) if self.waits_after(&error)? => continue,
                Err(error) => {
                    let ended = format!("ended before record {}", self.reader.position());
                    return Err(self.what.failure(&error).context(ended));
                }
            };
            lines.clear();
            let broken = self.format.of_lines.add_page(&page, self.what.fields(), &mut lines);
            self.format.note_break(broken);
            self.format.print(&lines)?;
            bar.inc(self.reader.position() - position);
            if self.what.options.follow || stored_at.elapsed() >= STORE_INTERVAL {
                self.store_position(self.reader.position()).await?;
                stored_at = Instant::now();
            }
        }
    }

    async fn next_page(&mut self) -> Result<Option<Vec<v1::StreamRecord>>, ApiError> {
        // A new read shows that the outage is over, even if no record comes.
        if self.outage.is_announced {
            let start = Start::Seq(self.reader.position());
            self.what.options.purged_seq = Some(self.reader.purged_seq());
            self.reader = self.reader.stream().read_with(start, self.what.options).await?;
            self.outage.is_announced = false;
        }
        self.reader.next_page().await
    }

    async fn store_position(&mut self, printed: u64) -> anyhow::Result<()> {
        if self.offset.is_some() {
            await_delivered().await?;
        }
        self.printed = Some(printed);
        while let Some(offset) = &mut self.offset {
            let Err(error) = offset.store(printed).await else { break };
            if !self.waits_after(&error)? {
                return Err(self.what.store_failure(&error));
            }
        }
        Ok(())
    }

    fn waits_after(&mut self, error: &ApiError) -> anyhow::Result<bool> {
        let position = self.what.partition.is_none().then(|| self.reader.position());
        self.outage.waits_after(error, self.reader.stream().client(), &self.what, position)
    }
}
