//! Resets and deletes consumer groups. A *reset* moves a group's stored offsets: to the first
//! record, to the end, to a time, or to one record. A *skip* is a reset past the one record at
//! which the group is stuck.
//!
//! Only a group without members may be changed. So each request to the log begins with
//! [`Action::RequireIdle`], and the log itself refuses it if a member has joined meanwhile.
//!
//! A *neighbour* is a client with the rights to other topics. Its group may have the same name as
//! this client's consumer (`shares_name`). The members of that group do not count, so the request
//! then has no `RequireIdle`, and touches only this client's offsets.

use std::time::{Duration, Instant};

use tercet_client::v1::reset_group_request::To;
use tercet_client::{ApiError, Outcome, Reason, v1};
use tercet_kafka::coordinator::InLog;
use tercet_kafka::host::in_log;
use tercet_replica::RequestName;
use tercet_streams::{
    Action, Catalog, ConsumerName, Name, Operation, QueueRefusal, SPLIT_OPERATIONS, Start,
    StreamError, StreamInfo, StreamRefusal,
};
use tercet_text::show_time;

use super::{VisibleGroup, rights_of};
use crate::command::steps::{consumer_name, group_name, name_of};
use crate::command::{ReadSource, Submission, invalid, of_stream, quoted, stream_error};
use crate::security::{Right, now_ms};
use crate::service::topics::{no_such_partition, no_such_topic};
use crate::service::{Context, Cursor, Mode};

/// How far a client's clock may be ahead when it asks for the records from now on.
const CLOCK_TOLERANCE_MS: u64 = 60_000;

/// The numbers that count seconds from 2001 to 2286. As milliseconds, they are in the first months
/// of 1970.
const UNIX_SECONDS: std::ops::Range<u64> = 1_000_000_000..10_000_000_000;

/// Checks the time to which offsets move. By a mistake they would repeat all records, or skip them
/// all.
pub(crate) fn check_start_time(time_ms: u64) -> Result<(), ApiError> {
    if UNIX_SECONDS.contains(&time_ms) {
        return Err(invalid(format!(
            "{time_ms} milliseconds since 1970 is {}: if it counts seconds, multiply it by 1000. For all records, \
             say first",
            show_time(time_ms)
        )));
    }
    if time_ms <= now_ms().saturating_add(CLOCK_TOLERANCE_MS) {
        return Ok(());
    }
    Err(invalid(format!("{} is in the future: to skip all records, say end", show_time(time_ms))))
}

/// Returns where a reset moves the group.
fn start_of_reset(request: &v1::ResetGroupRequest) -> Result<Start, ApiError> {
    let start = match (request.to, request.record) {
        (Some(_), Some(_)) => return Err(invalid("give only one of to and record")),
        (_, None) if request.skip => return Err(invalid("name the record to skip")),
        (Some(To::First(true)), None) => Start::First,
        (Some(To::End(true)), None) => Start::Last(0),
        (Some(To::SinceMs(time_ms)), None) => Start::Since(time_ms),
        (None, Some(place)) => match (&request.topic, place.seq) {
            (None, _) => return Err(invalid("name the topic of the partition")),
            (_, 0) => return Err(invalid("sequence numbers count from 1")),
            (_, seq) => Start::Seq(seq),
        },
        (Some(To::First(false) | To::End(false)) | None, None) => {
            return Err(invalid("say where the group goes: first, end, or since a time"));
        }
    };
    if let Start::Since(time_ms) = start {
        check_start_time(time_ms)?;
    }
    Ok(start)
}

impl Context {
    /// Moves the offsets of a group. The route has checked the right to operate, which holds for
    /// all streams that the client may read.
    pub(crate) async fn reset_group(
        &self,
        request: v1::ResetGroupRequest,
        deadline: Instant,
    ) -> Result<v1::ResetGroupResponse, ApiError> {
        let start = start_of_reset(&request)?;
        let skips = request.skip;
        let topic = request.topic.map(|topic| name_of("topic", &topic)).transpose()?;
        if let Some(topic) = &topic {
            self.allow(Right::Operate, topic)?;
        }
        let name = consumer_name(&request.group)?;
        self.allow_group(name.as_str())?;
        let is_linearizable = true;
        let group = match self.find_group(name.clone(), is_linearizable, deadline).await {
            // A reset that names a topic may create the group.
            Err(error) if error.reason == Reason::NotFound && topic.is_some() && !skips => {
                self.new_group(name, deadline).await?.ok_or(error)?
            }
            found => found?,
        };
        Self::check_empty(&group)?;
        let partitions = self.partitions_to_reset(&group, topic, request.record, deadline).await?;

        let mut offsets = Vec::new();
        let mut operations = Vec::new();
        for stream in &partitions {
            let old_seq = group.stored_seq(stream.id);
            let next_seq = match start {
                Start::Seq(seq) if skips => {
                    // `first_reads` has the record at which a member without an offset began. It is
                    // ignored if it lies after `seq`: the partition's first record can be skipped
                    // even if a member began later.
                    let began = group.first_reads.get(&stream.id).filter(|began| **began <= seq);
                    self.seq_after_skip(stream, seq, old_seq, began.copied(), deadline).await?
                }
                Start::Seq(seq) => check_place(stream, seq)?,
                Start::First | Start::Last(_) | Start::Since(_) => {
                    // A page of no records only finds the sequence number of the start.
                    let mut cursor = self.cursor(stream, start).with_pages(0, 1);
                    cursor.read(Mode { deadline, ..Mode::local() }).await?.resume_seq
                }
            };
            let (topic, partition) = stream.name.split();
            offsets.push(v1::MovedOffset {
                stream: stream.name.to_string(),
                topic: topic.to_owned(),
                partition,
                old_seq,
                next_seq,
            });
            // A consumer without members may commit at any time, and a skip must not move it back.
            // So a skip fails unless the old offset is still stored. 0 stands for none.
            let expect_seq = skips.then(|| old_seq.unwrap_or(0));
            operations.push(position(&group, stream, Some(next_seq), expect_seq));
        }
        if !request.dry_run {
            self.change_offsets(&group, Duration::ZERO, &operations, deadline).await?;
        }
        Ok(v1::ResetGroupResponse { offsets })
    }

    /// Returns the partition of `record`, or else those of `topic`, or else all of the group.
    async fn partitions_to_reset(
        &self,
        group: &VisibleGroup,
        topic: Option<Name>,
        record: Option<v1::PartitionSeq>,
        deadline: Instant,
    ) -> Result<Vec<StreamInfo>, ApiError> {
        let topics = match &topic {
            Some(topic) => [topic.to_string()].into(),
            None => group.topics.clone(),
        };
        let mut partitions = self.partitions(topics, deadline).await?;
        let Some(first) = partitions.first().map(|first| first.name.clone()) else {
            return Err(match topic {
                Some(topic) => no_such_topic(topic),
                None => invalid("the group has no offsets: name the topic in which it gets some"),
            });
        };
        if let Some(v1::PartitionSeq { partition, stream_id, .. }) = record {
            partitions.retain(|stream| stream.name.split().1 == partition);
            let Some(only) = partitions.first() else {
                return Err(no_such_partition(&first, partition as usize));
            };
            if stream_id.is_some_and(|id| id != only.id) {
                let why = StreamRefusal::Recreated;
                return Err(stream_error(&StreamError { stream: first, why }));
            }
        }
        Ok(partitions)
    }

    fn cursor(&self, stream: &StreamInfo, start: Start) -> Cursor {
        Cursor::new(self.node.clone(), ReadSource::of(stream), start)
    }

    /// Checks that `seq` is the group's next record, and returns the number after it. The group is
    /// at its offset `stored`, or else where it `began`. If the record at `seq` is gone, the skip
    /// fails: it must not drop the next record instead, which nobody has looked at.
    async fn seq_after_skip(
        &self,
        stream: &StreamInfo,
        seq: u64,
        stored: Option<u64>,
        began: Option<u64>,
        deadline: Instant,
    ) -> Result<u64, ApiError> {
        // The record has been skipped already.
        if let Some(after) = stored.filter(|stored| seq.checked_add(1) == Some(*stored)) {
            return Ok(after);
        }
        let from = stored.or(began).unwrap_or(0).max(stream.first_seq);
        // The next record may follow holes, so only a read finds it. Each page has one at most.
        let mut cursor = self.cursor(stream, Start::Seq(from)).with_pages(1, 1);
        let mut next = None;
        while next.is_none() && !cursor.is_at_end() {
            let page = cursor.read(Mode { deadline, ..Mode::local() }).await?;
            next = page.records.first().map(|record| record.seq);
        }
        let why = match next {
            Some(next) if next == seq => return Ok(seq + 1),
            Some(next) if stored.or(began).is_none() => format!(
                "the group has no offset here, and it is not known where it began. So only the first record can be \
                 skipped, at {}. To go on after the record at {}, reset the group to {}",
                both_numbers(next),
                both_numbers(seq),
                both_numbers(seq.saturating_add(1))
            ),
            Some(next) => format!(
                "the group's next record is at {}, and not at {}: skip that one, or reset the group to \
                 any offset",
                both_numbers(next),
                both_numbers(seq)
            ),
            None if stream.stable_seq < stream.next_seq => format!(
                "the group has no record to skip, but waits for an open transaction at {}: see tercet \
                 transactions",
                both_numbers(stream.stable_seq)
            ),
            None => "the group has no record to skip: it has read all".to_owned(),
        };
        Err(of_stream(&stream.name, ApiError::new(Reason::Conflict, why)))
    }

    /// Deletes a group. Its offsets in streams that the client may not read stay.
    pub(crate) async fn delete_group(
        &self,
        request: v1::DeleteGroupRequest,
        deadline: Instant,
    ) -> Result<v1::DeleteGroupResponse, ApiError> {
        let idle = Duration::from_millis(request.idle_ms);
        let name = group_name(&request.group)?;
        self.allow_group(name.as_str())?;
        match self.try_deletion(name.clone(), idle, deadline).await {
            // A neighbour may have stored an offset since the first attempt looked.
            Err(error) if error.reason == Reason::Conflict && error.outcome != Outcome::Unknown => {
                self.try_deletion(name, idle, deadline).await
            }
            result => result,
        }
    }

    /// Deletes a group, unless it has had a member or stored an offset within the time `idle`.
    async fn try_deletion(
        &self,
        name: ConsumerName,
        idle: Duration,
        deadline: Instant,
    ) -> Result<v1::DeleteGroupResponse, ApiError> {
        let is_linearizable = true;
        let group = self.find_group(name, is_linearizable, deadline).await?;
        Self::check_empty(&group)?;
        if group.idle.is_some_and(|so_far| so_far < idle) {
            return Err(stream_error(&StreamError::without_stream(StreamRefusal::NotIdle)));
        }
        // If the name also has what the client may not see, only the client's offsets go.
        if group.has_foreign_offsets || group.shares_name {
            let mut partitions = self.partitions(group.topics.clone(), deadline).await?;
            // As when a group expires, an idle one loses only the offsets of Kafka's clients.
            if !idle.is_zero()
                && let Some(streams) = &group.kafka_streams
            {
                partitions.retain(|stream| streams.contains(&stream.name));
            }
            let deletions =
                Vec::from_iter(partitions.iter().map(|stream| delete_position(&group, stream)));
            self.change_offsets(&group, idle, &deletions, deadline).await?;
        } else {
            let prefixes = rights_of(self.principal()?).prefixes;
            self.carry_out(vec![delete_if_idle(&group, idle, prefixes)], deadline).await?;
        }
        self.node.forget_first_reads(&group.name);
        Ok(v1::DeleteGroupResponse {})
    }

    /// Refuses to change a position in a stream that the members of a group with this name read.
    /// The leader sees that only once they have committed there.
    pub(crate) async fn refuse_members(
        &self,
        name: ConsumerName,
        stream: &Name,
        deadline: Instant,
    ) -> Result<(), ApiError> {
        let own = name.clone();
        let members = move |catalog: &Catalog| catalog.consumer(own.as_str())?.group()?.members;
        let is_linearizable = false;
        if let Ok(Some(_)) = self.node.inspect(is_linearizable, deadline, members).await
            && let Ok(group) = self.find_group(name, is_linearizable, deadline).await
            && group.reads(stream.split().0)
        {
            let why = StreamRefusal::HasMembers;
            return Err(stream_error(&StreamError { stream: stream.clone(), why }));
        }
        Ok(())
    }

    /// Returns `None` if the name is taken, also by a group that the client may not see.
    async fn new_group(
        &self,
        name: ConsumerName,
        deadline: Instant,
    ) -> Result<Option<VisibleGroup>, ApiError> {
        let rights = rights_of(self.principal()?);
        let look = move |catalog: &Catalog| {
            let is_free = in_log(catalog.consumer(name.as_str()), &rights) == InLog::Missing;
            is_free.then(|| VisibleGroup::new(name.clone()))
        };
        let is_linearizable = false;
        self.node.inspect(is_linearizable, deadline, look).await
    }

    /// Refuses at once what the log would refuse, so that a dry run says it, too.
    fn check_empty(group: &VisibleGroup) -> Result<(), ApiError> {
        let why = if group.is_queue() {
            QueueRefusal::IsQueue.into()
        } else if group.has_members() {
            StreamRefusal::HasMembers
        } else {
            return Ok(());
        };
        Err(stream_error(&StreamError::without_stream(why)))
    }

    /// Changes offsets in as few requests as possible.
    async fn change_offsets(
        &self,
        group: &VisibleGroup,
        idle: Duration,
        positions: &[Operation],
        deadline: Instant,
    ) -> Result<(), ApiError> {
        // Each request keeps one place for `RequireIdle`.
        for (done, part) in positions.chunks(SPLIT_OPERATIONS - 1).enumerate() {
            let result = if group.shares_name {
                // Without `RequireIdle`, these may pass for commits, which are not audited.
                let what =
                    format!("change the offsets of the consumer {}", quoted(group.name.as_str()));
                self.node.operate(what, self.carry_out(part.to_vec(), deadline)).await
            } else {
                self.carry_out([&[require_idle(group, idle)], part].concat(), deadline).await
            };
            match result {
                Ok(()) => {}
                // The parts before this one are in the log.
                Err(error) if done > 0 => return Err(error.with_outcome(Outcome::Unknown)),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    async fn carry_out(&self, all: Vec<Operation>, deadline: Instant) -> Result<(), ApiError> {
        let submission = Submission::of(all, RequestName::None, deadline);
        self.change(submission, Instant::now()).await.map(drop)
    }
}

/// Returns the operation that fails unless the group has been out of use for the time `idle`.
fn require_idle(group: &VisibleGroup, idle: Duration) -> Operation {
    let group = group.name.clone();
    let action = Action::RequireIdle { group, idle, deletes: false, prefixes: Vec::new() };
    Operation::new(Name::default_stream(), action)
}

/// Returns the operation that also deletes the group. It fails if the group has an offset outside
/// of `prefixes`, which are those of the topics that the client may read.
fn delete_if_idle(group: &VisibleGroup, idle: Duration, prefixes: Vec<String>) -> Operation {
    let group = group.name.clone();
    let action = Action::RequireIdle { group, idle, deletes: true, prefixes };
    Operation::new(Name::default_stream(), action)
}

/// Names a place both by Kafka's offset, which counts from 0, and by its sequence number.
fn both_numbers(seq: u64) -> String {
    format!("offset {} (sequence number {seq})", seq - 1)
}

/// Refuses a place at which a consumer could not read. Kafka's clients would jump to an end.
fn check_place(stream: &StreamInfo, seq: u64) -> Result<u64, ApiError> {
    let why = if seq < stream.first_seq {
        format!("it begins at {}", both_numbers(stream.first_seq))
    } else if seq > stream.next_seq {
        format!("it ends at {}", both_numbers(stream.next_seq))
    } else {
        return Ok(seq);
    };
    Err(of_stream(&stream.name, invalid(format!("there is no {}: {why}", both_numbers(seq)))))
}

fn delete_position(group: &VisibleGroup, stream: &StreamInfo) -> Operation {
    position(group, stream, None, None)
}

/// Returns the operation that stores an offset, or deletes it if there is no `next_seq`. With
/// `expect_seq`, it fails unless that is the stored one.
fn position(
    group: &VisibleGroup,
    stream: &StreamInfo,
    next_seq: Option<u64>,
    expect_seq: Option<u64>,
) -> Operation {
    let consumer = group.name.clone();
    let note = String::new();
    let action = Action::Position { consumer, next_seq, expect_seq, note, purged_seq: None };
    Operation { stream_id: Some(stream.id), ..Operation::new(stream.name.clone(), action) }
}
