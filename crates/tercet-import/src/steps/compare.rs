//! Compares the records of both clusters: all of them, or only the last one that was copied.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};

use futures_util::{StreamExt as _, stream};
use serde::Serialize;
use tercet_client::{ApiError, Reader, Reason, Start, v1};
use tercet_kafka::import::{CommittedRecords, split_batch};
use tercet_streams::format::kafka::Reshaping;
use tercet_streams::{ImportError, ImportLimits, ImportedBatch, StreamRecord};

use super::gaps::gap_until;
use super::survey::Partition;
use super::{Backoff, CONCURRENCY, Event, Failure, Import, OLD_RECORDS_WAIT};
use crate::source::{FetchLimits, Fetched, Hearing};

/// The size of a fetch for a comparison of all records.
const FETCH_BYTES: usize = 1 << 20;
/// These take all that any node can have stored.
const LIMITS: ImportLimits = ImportLimits {
    record_bytes_max: usize::MAX,
    plain_bytes_max: 32 << 20,
    zeroes_missing_times: true,
};

/// The result of [`Import::verify`].
#[derive(Clone, Default, Debug, Serialize)]
pub struct Verified {
    /// The number of partitions.
    pub partitions: usize,
    /// The records that are the same on both clusters.
    pub equal: u64,
    /// The records that the source has compacted since they were copied.
    pub compacted_on_source: u64,
    /// The records of the source that Tercet has compacted, or has deleted.
    pub removed_here: u64,
    /// The offsets that are not copied yet.
    pub lag: u64,
    /// The first difference of each partition that has one, and the reasons why others cannot go on.
    pub differences: Vec<String>,
}

/// The comparison of one partition.
#[derive(Default)]
struct Walk {
    /// The offsets that are left.
    offset: u64,
    end: u64,
    counts: [u64; 3],
    /// A difference, and whether it is still there after another survey. A trim or a pass could have caused it.
    difference: Option<(Failure, bool)>,
}

/// The records of the source from an offset on.
pub(super) struct SourceRecords<'a> {
    import: &'a Import<'a>,
    partition: &'a Partition,
    offset: u64,
    fetch_bytes: usize,
    limits: ImportLimits,
    reshaping: Reshaping,
    fetched: Option<CommittedRecords>,
    decoded: VecDeque<StreamRecord>,
}

impl<'a> SourceRecords<'a> {
    /// With `fetch_bytes` 1, a fetch gets one batch.
    pub(super) fn new(
        import: &'a Import<'a>,
        partition: &'a Partition,
        offset: u64,
        fetch_bytes: usize,
    ) -> Self {
        Self {
            import,
            partition,
            offset,
            fetch_bytes,
            limits: LIMITS,
            reshaping: Reshaping {
                replaces_header_names: true,
                ..import.reshaping(LIMITS.plain_bytes_max)
            },
            fetched: None,
            decoded: VecDeque::new(),
        }
    }

    /// Makes it refuse all that a copy would.
    pub(super) fn with_limits_of_a_copy(mut self) -> Self {
        let own = &self.partition.topic.own;
        self.limits = ImportLimits {
            record_bytes_max: own.record_bytes_max.try_into().unwrap_or(usize::MAX),
            plain_bytes_max: own.request_bytes_max.try_into().unwrap_or(usize::MAX),
            zeroes_missing_times: self.import.options.accepted.missing_times,
        };
        self.reshaping = self.import.reshaping(self.limits.plain_bytes_max);
        self
    }

    /// Returns the next record before the offset `end`.
    pub(super) async fn next(&mut self, end: u64) -> Result<Option<StreamRecord>, Failure> {
        while self.decoded.is_empty() && self.offset < end {
            let fetched = match self.fetched.take() {
                Some(fetched) => fetched,
                None => self.fetch().await?,
            };
            self.decode(fetched)?;
        }
        Ok(self.decoded.pop_front_if(|record| record.seq <= end))
    }

    async fn fetch(&self) -> Result<CommittedRecords, Failure> {
        let Self { import, partition, offset, fetch_bytes: bytes, .. } = *self;
        let limits = FetchLimits { bytes, partition_bytes: bytes, wait: OLD_RECORDS_WAIT };
        let fetched = import.fetch_one(partition, offset, limits).await?;
        if fetched.records.is_empty() && !import.with_end_gaps([partition]).await?.is_empty() {
            return Ok(gap_until(partition.stable.max(offset + 1)));
        }
        let found = CommittedRecords::of(
            fetched.records,
            offset,
            fetched.stable_offset.cast_unsigned(),
            &fetched.aborted,
        );
        match found.obstacle {
            _ if found.next_offset > offset => Ok(found),
            Some((offset, why)) => Err(partition.stops(offset, why)),
            None => Err(partition.silent(offset)),
        }
    }

    /// Decodes the next batch of an answer.
    fn decode(&mut self, mut fetched: CommittedRecords) -> Result<(), Failure> {
        if fetched.batches.is_empty() {
            self.offset = fetched.next_offset;
            return Ok(());
        }
        let (offset, next_seq, batch) = split_batch(&mut fetched.batches);
        let stop = |why: ImportError| self.partition.stops(why.offset().unwrap_or(offset), why);
        let checked = match ImportedBatch::check(batch.clone(), self.offset, &self.limits) {
            Ok(checked) => checked,
            Err(why) => {
                let pieces = self.reshaping.apply(&batch, self.offset).map_err(stop)?;
                let pieces = pieces.ok_or_else(|| stop(why))?;
                fetched.batches = [pieces, fetched.batches].concat().into();
                self.fetched = Some(fetched);
                return Ok(());
            }
        };
        checked
            .iter()
            .for_each(|batch| batch.for_each(&mut |record| self.decoded.push_back(record)));
        let end_seq = checked.map_or(next_seq, |batch| batch.seqs().end);
        // The rest of a very wide batch needs another fetch.
        (self.offset, self.fetched) = (end_seq - 1, (end_seq == next_seq).then_some(fetched));
        Ok(())
    }
}

/// Returns the part in which two records with one offset differ.
fn difference(theirs: &StreamRecord, ours: &v1::StreamRecord) -> Option<&'static str> {
    let headers = theirs.headers.iter().map(|it| (&it.name, &it.value));
    let has_headers = headers.eq(ours.headers.iter().map(|it| (&it.name, &it.value)));
    let parts = [
        ("keys", theirs.key == ours.key),
        ("values", theirs.value == ours.value),
        ("times", theirs.time_ms == ours.time_ms),
        ("headers", has_headers),
    ];
    parts.into_iter().find(|(_, is_same)| !is_same).map(|(part, _)| part)
}

fn of_read(error: ApiError) -> Failure {
    let is_overtaken = error.reason == Reason::Trimmed;
    let failure = Failure::from(error);
    Failure { is_temporary: failure.is_temporary || is_overtaken, ..failure }
}

impl Import<'_> {
    async fn read_here(&self, partition: &Partition, start: Start) -> Result<Reader, Failure> {
        let stream = self.client.stream(partition.stream()).with_id(partition.own.stream_id);
        stream.read(start).await.map_err(of_read)
    }

    /// Fetches from one partition.
    pub(super) async fn fetch_one(
        &self,
        partition: &Partition,
        offset: u64,
        limits: FetchLimits,
    ) -> Result<Fetched, Failure> {
        let wants = [partition.want(offset)];
        let answers = self.source.fetch(partition.leader, &wants, limits).await;
        let answer = answers.map_err(|error| partition.of_fetch(offset, error))?.remove(0);
        answer.map_err(|code| Failure::of_code(&partition.to_string(), code))
    }

    /// Checks that the source still has the end of what was copied. After an unclean election it may not.
    pub(super) async fn compare_end(&self, partition: &Partition) -> Result<(), Failure> {
        let Some(offset) = self.lost_offset(partition).await? else { return Ok(()) };
        // A deposed leader lacks the newest records, too.
        let name = [partition.topic.name.clone()];
        let unsure = |error| {
            let failure = Failure::from(error);
            let message = format!(
                "the leader of {partition} lacks records that were copied, and only all brokers together can tell \
                 whether the source has lost them: {}",
                failure.message
            );
            Failure { message, ..failure }
        };
        let mut metadata = self.source.metadata(Some(&name), Hearing::All).await.map_err(unsure)?;
        let topic = metadata.topics.remove(0);
        let now = topic.partitions.get(partition.number.cast_unsigned() as usize);
        if now
            .is_none_or(|now| now.leader != Some(partition.leader) || now.epoch != partition.epoch)
        {
            return Err(Failure::temporary(format!("{partition} has a new leader on the source")));
        }
        let why = "the source has lost records that were copied, up to here, as after an unclean election. The copy \
                   may be all that is left of them: save it (tercet read --json), and tercet import verify says \
                   where they begin. Then delete the topic here, and copy it again";
        Err(partition.stops(offset, why))
    }

    /// Returns an offset at the end of the copy whose record the leader lacks.
    async fn lost_offset(&self, partition: &Partition) -> Result<Option<u64>, Failure> {
        if partition.own.next_offset > partition.end {
            return Ok(Some(partition.end));
        }
        if partition.own.next_offset <= partition.own.first_offset.max(partition.first) {
            return Ok(None);
        }
        let last =
            self.read_here(partition, Start::Last(1)).await?.next().await.map_err(of_read)?;
        let Some(ours) = last.filter(|record| record.seq > partition.first) else {
            return Ok(None);
        };
        Ok(match SourceRecords::new(self, partition, ours.seq - 1, 1).next(ours.seq).await? {
            Some(theirs) if difference(&theirs, &ours).is_none() => None,
            None if partition.topic.is_compacted() => None,
            Some(_) | None => Some(ours.seq - 1),
        })
    }

    /// Compares offset, time, key, value and headers of all records that are copied so far.
    ///
    /// # Errors
    /// Returns the reason why they cannot be compared. The differences are in the result.
    pub async fn verify(&self) -> Result<Verified, Failure> {
        let mut survey = self.first_survey(Hearing::All).await?;
        Failure::check(std::mem::take(&mut survey.failures))?;
        if let Some(topic) = survey.topics.iter().find(|topic| topic.own.partitions.is_empty()) {
            return Err(Failure::lasting(format!(
                "{} is not copied yet: run tercet import copy",
                topic.name
            )));
        }
        let mut verified = Verified { partitions: survey.partitions.len(), ..Verified::default() };
        verified.differences = self.obstacles(&survey).await?;
        self.note_held_back(survey.partitions.iter());
        survey
            .partitions
            .iter()
            .find_map(Partition::overdue)
            .iter()
            .for_each(|text| self.note(text));
        let mut walks = BTreeMap::new();
        for partition @ Partition { first, end, own, .. } in &survey.partitions {
            let copied = own.final_offset.unwrap_or(own.next_offset);
            if !partition.topic.is_finished() {
                verified.lag += partition.lag();
            }
            walks.insert(
                partition.stream(),
                Walk { offset: *first, end: copied.min(*end), ..Walk::default() },
            );
        }
        let left = |walks: &BTreeMap<_, Walk>| {
            walks.values().map(|it| it.end.saturating_sub(it.offset)).sum::<u64>()
        };
        let (total, mut backoff) = (left(&walks), Backoff::new(Some(self.options.timeout)));
        loop {
            let (before, mut open) = (left(&walks), Vec::new());
            for partition in &survey.partitions {
                let walk = walks.remove(&partition.stream());
                open.extend(walk.map(|walk| (partition, walk)));
            }
            let left_now = Cell::new(before);
            let advance = |moved: u64| {
                left_now.update(|left| left.saturating_sub(moved));
                (self.report)(Event::Progress(total - left_now.get(), left_now.get()));
            };
            let all =
                open.iter_mut().map(|(partition, walk)| self.walk_once(partition, walk, &advance));
            let failures =
                stream::iter(all).buffer_unordered(CONCURRENCY).filter_map(std::future::ready);
            let outcome = Failure::check(failures.collect().await);
            walks.extend(open.into_iter().map(|(partition, walk)| (partition.stream(), walk)));
            let Err(failure) = outcome else { break };
            if left(&walks) < before {
                backoff = Backoff::new(Some(self.options.timeout));
            }
            backoff.wait(self, failure).await?;
            survey = self.retry(async || self.whole_survey().await).await?;
        }
        for Walk { counts: [equal, only_here, only_there], difference, .. } in walks.into_values() {
            verified.equal += equal;
            verified.compacted_on_source += only_here;
            verified.removed_here += only_there;
            verified.differences.extend(difference.map(|(failure, _)| failure.message));
        }
        Ok(verified)
    }

    /// Goes on with a comparison. Returns a failure if it needs another survey.
    async fn walk_once(
        &self,
        partition: &Partition,
        walk: &mut Walk,
        advance: &dyn Fn(u64),
    ) -> Option<Failure> {
        if matches!(walk.difference, Some((_, true))) {
            return None;
        }
        match self.walk(partition, walk, advance).await {
            Ok(()) => walk.difference = None,
            Err(failure) if failure.is_temporary => return Some(failure),
            Err(failure) => {
                let is_confirmed = walk.difference.as_ref().is_some_and(|(old, _)| *old == failure);
                let again = Failure::temporary(&failure.message);
                walk.difference = Some((failure, is_confirmed));
                return (!is_confirmed).then_some(again);
            }
        }
        None
    }

    async fn walk(
        &self,
        partition: &Partition,
        walk: &mut Walk,
        advance: &dyn Fn(u64),
    ) -> Result<(), Failure> {
        let (own, mut reported) = (partition.own, walk.offset);
        walk.offset = walk.offset.max(partition.first);
        if walk.offset >= walk.end {
            return Ok(());
        }
        let differs = |seq: u64, how: &str| {
            Failure::lasting(format!("{partition} differs at offset {}: {how}", seq - 1))
        };
        // The beginning was checked before.
        let may_lack = own.compacted_offset.max(own.first_offset);
        let mut theirs = SourceRecords::new(self, partition, walk.offset, FETCH_BYTES);
        let mut ours =
            self.read_here(partition, Start::Seq(walk.offset.max(own.first_offset) + 1)).await?;
        let mut next_here = async || {
            Ok::<_, Failure>(ours.next().await.map_err(of_read)?.filter(|it| it.seq <= walk.end))
        };
        let (mut there, mut here) = (theirs.next(walk.end).await?, next_here().await?);
        while let Some(seq) =
            there.iter().map(|it| it.seq).chain(here.iter().map(|it| it.seq)).min()
        {
            let pair = (there.take_if(|it| it.seq == seq), here.take_if(|it| it.seq == seq));
            let kind = match &pair {
                (Some(there), Some(here)) => match difference(there, here) {
                    Some(part) => {
                        return Err(differs(seq, &format!("the records have other {part}")));
                    }
                    None => 0,
                },
                (None, _) if partition.topic.is_compacted() => 1,
                (None, _) => return Err(differs(seq, "the source has no committed record there")),
                (_, None) if seq <= may_lack => 2,
                (_, None) => return Err(differs(seq, "the record is missing here")),
            };
            walk.counts[kind] += 1;
            walk.offset = seq;
            if seq - reported >= 1 << 12 {
                advance(seq - std::mem::replace(&mut reported, seq));
            }
            if pair.0.is_some() {
                there = theirs.next(walk.end).await?;
            }
            if pair.1.is_some() {
                here = next_here().await?;
            }
        }
        walk.offset = walk.end;
        advance(walk.end - reported);
        Ok(())
    }
}
