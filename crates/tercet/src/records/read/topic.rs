//! Reads all partitions of a topic. The records that are there come merged by their times, and each partition
//! keeps its order. New records come as they arrive.

use std::collections::VecDeque;
use std::time::Duration;

use tercet_client::{Start, StreamHandle, v1};
use tokio::task::JoinSet;

use super::format::Format;
use super::{Printer, Selection};
use crate::groups::check_no_members;
use crate::output::Failure;
use crate::topics::partitions_of;

/// How often a follower looks for new partitions.
const POLL: Duration = Duration::from_secs(2);

/// A partition, with the records that have arrived and are not printed yet.
struct Partition {
    printer: Printer,
    arrived: VecDeque<v1::StreamRecord>,
    has_ended: bool,
}

pub(super) async fn print(
    topic: &StreamHandle,
    mut what: Selection,
    format: Format,
) -> anyhow::Result<()> {
    let streams = partitions_of(topic, what.options.local).await?;
    let count = streams.len();
    what.partition_count = count.try_into().ok();
    let partition = |number: u32| topic.partition(number).with_id(streams[number as usize].id);
    if let Some(name) = &what.consumer {
        check_no_members(topic, name).await.map_err(|why| Failure::new(1, why))?;
    }
    let name = topic.name();
    match (what.partition, what.start) {
        (Some(number), _) if number as usize >= count => {
            let why =
                format!("the topic {name} has no partition {number}: see tercet topics {name}");
            return Err(Failure::new(1, why).into());
        }
        (Some(number), _) => {
            return open(partition(number), number, &what, format).await?.finish().await;
        }
        (None, Start::Seq(_)) if count > 1 => {
            let why = format!(
                "{name} has {count} partitions, each with its own offsets: add --partition"
            );
            return Err(Failure::new(2, why).into());
        }
        (None, _) => {}
    }
    let mut partitions = Vec::new();
    // The last records of the topic may be the last ones of any partition.
    let last = if let (Start::Last(last), None) = (what.start, &what.consumer) {
        Some(last)
    } else {
        None
    };
    let limit = what.options.limit.unwrap_or(u64::MAX);
    what.options.limit.take_if(|_| last.is_some());
    for number in (0..).take(count) {
        let printer = open(partition(number), number, &what, format).await?;
        partitions.push(Partition { printer, arrived: VecDeque::new(), has_ended: false });
    }
    print_merged(&mut partitions, last, limit, format).await?;
    if what.options.follow {
        let printers = partitions.into_iter().map(|partition| partition.printer).collect();
        follow(topic, printers, what, format).await?;
    }
    Ok(())
}

async fn open(
    partition: StreamHandle,
    number: u32,
    what: &Selection,
    format: Format,
) -> anyhow::Result<Printer> {
    // The messages need a name that means only this partition.
    let stream = Some(partition.partition(number).name().to_owned());
    let what = Selection { stream, partition: Some(number), ..what.clone() };
    Printer::open(partition, what, format).await
}

/// Prints up to `limit` records: the first ones, or those of the `last` so many.
async fn print_merged(
    partitions: &mut [Partition],
    last: Option<u64>,
    mut limit: u64,
    mut format: Format,
) -> anyhow::Result<()> {
    let mut merged = VecDeque::new();
    while limit > 0 {
        for partition in &mut *partitions {
            partition.fill().await?;
        }
        let is_done = partitions.iter().all(|partition| partition.has_ended);
        while last.is_some() || (merged.len() as u64) < limit {
            let Some(record) = take_earliest(partitions) else { break };
            merged.push_back(record);
            if last.is_some_and(|last| merged.len() as u64 > last) {
                merged.pop_front();
            }
        }
        if last.is_some() && !is_done {
            continue;
        }
        let (mut lines, mut records) = (Vec::new(), Vec::new());
        for (at, record) in merged.drain(..).take(usize::try_from(limit).unwrap_or(usize::MAX)) {
            format.add_page(
                std::slice::from_ref(&record),
                partitions[at].printer.what.fields(),
                &mut lines,
            );
            records.push(record);
        }
        format.note_breaks(&records, &lines);
        format.print(&lines)?;
        limit -= records.len() as u64;
        for partition in &mut *partitions {
            partition.store_position().await?;
        }
        if is_done {
            break;
        }
    }
    Ok(())
}

/// Returns the earliest record with the number of its partition, unless a page that has not arrived may have an
/// earlier one.
fn take_earliest(partitions: &mut [Partition]) -> Option<(usize, v1::StreamRecord)> {
    let open = partitions.iter().enumerate().filter(|(_, partition)| !partition.has_ended);
    // `None` is the least time, so a partition without records goes first, and ends the round.
    let (at, _) = open.min_by_key(|(_, it)| it.arrived.front().map(|record| record.time_ms))?;
    Some((at, partitions[at].arrived.pop_front()?))
}

impl Partition {
    async fn fill(&mut self) -> anyhow::Result<()> {
        if self.arrived.is_empty() && !self.has_ended {
            let Printer { reader, what, .. } = &mut self.printer;
            let page = reader.next_backlog_page().await.map_err(|error| what.failure(&error))?;
            (self.has_ended, self.arrived) = (page.is_none(), page.unwrap_or_default().into());
        }
        Ok(())
    }

    async fn store_position(&mut self) -> anyhow::Result<()> {
        let printed = self.arrived.front().map_or(self.printer.reader.position(), |it| it.seq);
        if self.printer.printed == Some(printed) {
            return Ok(());
        }
        self.printer.store_position(printed).await
    }
}

/// Follows these partitions from their positions, and those that are added from their beginning.
pub(super) async fn follow(
    topic: &StreamHandle,
    printers: Vec<Printer>,
    what: Selection,
    format: Format,
) -> anyhow::Result<()> {
    let what = &Selection { start: Start::First, partition_count: None, ..what };
    let mut followers = JoinSet::new();
    let mut count = 0;
    for printer in printers {
        followers.spawn(printer.finish());
        count += 1;
    }
    loop {
        let added = async {
            // An error counts as no news: the followers report an outage.
            if count < topic.partition_count().await.unwrap_or(0)
                && let Ok(printer) = open(topic.partition(count), count, what, format).await
            {
                return Some(printer);
            }
            tokio::time::sleep(POLL).await;
            None
        };
        tokio::select! {
            ended = followers.join_next() => {
                ended.expect("a topic has a partition")??;
                // That was Ctrl-C. The others store their offsets, too.
                return followers.join_all().await.into_iter().collect();
            }
            added = added => {
                count += u32::from(added.is_some());
                added.into_iter().for_each(|printer| drop(followers.spawn(printer.finish())));
            }
        }
    }
}
