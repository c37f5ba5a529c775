//! The node's side of `tercet import`, which copies topics from another cluster, the *source*. The
//! node prepares a topic, stores offsets of groups, and at last opens the topic for producers.
//! `batches.rs` takes the records. No node dials the source, and none forwards these requests.
//!
//! Kafka's offsets count from 0, and sequence numbers from 1: `seq = offset + 1`.

mod batches;

use std::time::Instant;

use tercet_client::{ApiError, Reason, v1};
use tercet_replica::Request;
use tercet_streams::{
    Action, Catalog, CaughtUp, ConsumerName, ImportAction, Name, Operation, PARTITIONS_MAX,
    SPLIT_OPERATIONS, StreamInfo, StreamRefusal, TableKind,
};

pub(crate) use self::batches::memory_of_batches;
use super::Context;
use super::topics::settings::{ImportedSettings, SettingsPlan, of_import};
use super::write::submit;
use crate::command::steps::{group_name, name_of};
use crate::command::{invalid, of_stream, quoted};
use crate::security::Right;

/// The most parts, offsets or settings in a request.
pub(crate) const ITEMS_MAX: usize = 1000;

const SAME_CLUSTER: &str = "the source is this cluster itself, or was restored from the same backup: check the \
                            properties, and --node or TERCET_URL";

/// Returns the operation for one step of an import.
fn step(stream: &Name, stream_id: Option<u64>, action: ImportAction) -> Operation {
    Operation { stream_id, ..Operation::new(stream.clone(), Action::Import(Box::new(action))) }
}

fn partition_message(stream: &StreamInfo) -> Option<v1::ImportedPartition> {
    let import = stream.import.as_ref()?;
    let CaughtUp { time_ms, tombstone_ms } = import.caught_up;
    Some(v1::ImportedPartition {
        stream_id: stream.id,
        first_offset: stream.first_seq - 1,
        next_offset: stream.next_seq - 1,
        bytes: stream.bytes,
        caught_up: (time_ms > 0).then_some(v1::CaughtUp { time_ms, tombstone_ms }),
        final_offset: import.final_seq.map(|seq| seq - 1),
        compacted_offset: stream
            .compaction
            .map_or(0, |compaction| compaction.compacted_seq.saturating_sub(1)),
    })
}

/// Returns the operations that give a topic these partitions and settings, as an import from a
/// source.
fn preparation(
    catalog: &Catalog,
    name: &Name,
    source: &str,
    count: u32,
    plan: &SettingsPlan,
) -> Result<Vec<Operation>, ApiError> {
    let of_topic = |action| Operation::new(name.clone(), action);
    let begin = step(name, None, ImportAction::Begin(source.to_owned()));
    let Some(topic) = catalog.topic(name.as_str()) else {
        let create = Action::Partition { count, create: Some(plan.limits) };
        return Ok([create].into_iter().chain(plan.store()).map(of_topic).chain([begin]).collect());
    };
    let taken = |why: &str| Err(of_stream(name, ApiError::new(Reason::Exists, why)));
    match catalog.import_of(name) {
        _ if name.is_default() => taken(
            "every cluster has it already, so it cannot be imported: copy its records with tercet submit --from-json or MirrorMaker",
        ),
        None => taken("it exists here, and an import needs a new topic: see tercet stream delete"),
        Some(import) if *import.source != *source => taken(
            "it is the copy of another topic: the source is another cluster, or its topic was deleted and \
             created again, or restored. For a new copy, delete this one (tercet stream delete)",
        ),
        Some(import) if import.final_seq.is_some() => Ok(Vec::new()),
        Some(_) => {
            let mut changes = Vec::new();
            if plan.outcome() != (topic.retention, topic.settings) {
                changes.push(of_topic(Action::Configure(plan.limits)));
                if let Some(store) = plan.store() {
                    changes.push(of_topic(store));
                }
            }
            if count as usize > topic.partitions.len() {
                changes.push(of_topic(Action::Partition { count, create: None }));
            }
            if !changes.is_empty() {
                // This operation fails if the import is finished meanwhile.
                changes.insert(0, begin);
            }
            Ok(changes)
        }
    }
}

impl Context {
    /// Creates the copy of a topic, or gives it the partitions and settings that the source has
    /// now. The answer says how far each partition has been copied.
    pub(crate) async fn prepare_import(
        &self,
        request: v1::PrepareImportRequest,
        deadline: Instant,
    ) -> Result<v1::PrepareImportResponse, ApiError> {
        let v1::PrepareImportRequest { topic, source, partitions, settings, dry_run } = request;
        let name = name_of("topic", &topic)?;
        self.allow(Right::Operate, &name)?;
        if name.split().1 > 0 || !(1..=PARTITIONS_MAX).contains(&partitions) {
            let why =
                format!("a topic has no colon in its name, and 1 to {PARTITIONS_MAX} partitions");
            return Err(of_stream(&name, invalid(why)));
        }
        let ImportedSettings { plan, refused: refused_settings } = of_import(settings);
        // A source is named by the id of its cluster, a slash, and more.
        let origin = self.node.condition.borrow().origin;
        let is_own = origin.is_some_and(|origin| source.starts_with(&format!("{origin:032x}/")));
        let decide =
            |catalog: &Catalog| match preparation(catalog, &name, &source, partitions, &plan) {
                Err(_) if is_own => Err(invalid(SAME_CLUSTER)),
                decision => decision,
            };
        let is_linearizable = true;
        let operations = self.node.inspect(is_linearizable, deadline, decide).await??;
        let changes = !dry_run && !operations.is_empty();
        if changes {
            let what = format!("import the topic {name} from {}", quoted(&source));
            let change = async {
                let done = self.carry_out_here(operations, deadline).await;
                // Another importer may have done the same meanwhile.
                match done {
                    Err(error) if matches!(error.reason, Reason::Exists | Reason::Invalid) => {
                        let left = self.node.inspect(is_linearizable, deadline, decide).await??;
                        if left.is_empty() { Ok(()) } else { Err(error) }
                    }
                    done => done,
                }
            };
            // `operate` runs the change, and writes its audit event.
            self.node.operate(what, change).await?;
        }
        let describe = |catalog: &Catalog| {
            let streams = catalog.partitions_of(&topic);
            let free_in = |table| catalog.free_once_extended(table) as u64;
            v1::PrepareImportResponse {
                partitions: streams.iter().map_while(partition_message).collect(),
                refused_settings,
                retention_bytes: plan.outcome().0.bytes,
                record_bytes_max: self.intake.limits.record_bytes_ceiling() as u64,
                request_bytes_max: self.intake.limits.message_bytes_max() as u64,
                catalog_free_bytes: free_in(TableKind::Streams),
                offsets_free_bytes: Some(free_in(TableKind::Offsets)),
            }
        };
        // After a change, the view must be linearizable to show it.
        self.node.inspect(changes, deadline, describe).await
    }

    /// Stores the offsets that a group has on the source.
    pub(crate) async fn import_offsets(
        &self,
        request: v1::ImportOffsetsRequest,
        deadline: Instant,
    ) -> Result<(), ApiError> {
        let v1::ImportOffsetsRequest { group, offsets, replace } = request;
        let group = group_name(&group)?;
        self.allow_group(group.as_str())?;
        let all = |catalog: &Catalog| {
            if catalog.queue(group.as_str()).is_some() {
                return Err(invalid("a queue has this name: delete it (tercet queue delete)"));
            }
            offsets
                .into_iter()
                .map(|new| self.imported_commit(catalog, &group, new, replace))
                .collect()
        };
        let is_linearizable = true;
        let commits: Vec<Operation> = self.node.inspect(is_linearizable, deadline, all).await??;
        // An importer that only plans sends no offsets, to learn whether the group can get any.
        if commits.is_empty() {
            return Ok(());
        }
        let what = format!("import offsets of the group {}", quoted(group.as_str()));
        let store = async {
            for part in commits.chunks(SPLIT_OPERATIONS) {
                if let Err(mut error) = self.carry_out_here(part.to_vec(), deadline).await {
                    if error.reason == Reason::Conflict {
                        error.message = StreamRefusal::HasMembers.to_string();
                    }
                    return Err(error);
                }
            }
            Ok(())
        };
        self.node.operate(what, store).await
    }

    /// Returns the operation that stores one offset. Only with `replace` may it change an old one.
    fn imported_commit(
        &self,
        catalog: &Catalog,
        group: &ConsumerName,
        new: v1::ImportOffset,
        replace: bool,
    ) -> Result<Operation, ApiError> {
        let name = name_of("stream", &new.stream)?;
        let next_seq = new.offset.saturating_add(1);
        self.allow(Right::Operate, &name)?;
        let Some(stream_id) = catalog.importing_id(&name, next_seq) else {
            let why = format!("it is not being imported, or ends before offset {}", new.offset);
            return Err(of_stream(&name, invalid(why)));
        };
        let old =
            catalog.consumer(group.as_str()).and_then(|consumer| consumer.position(name.as_str()));
        if let Some(old) = old
            && old.next_seq != next_seq
            && !replace
        {
            let group = quoted(group.as_str());
            let old = tercet_streams::offset_of_seq(old.next_seq);
            let why = format!(
                "the group {group} has the offset {old} here, and {} on the source",
                new.offset
            );
            return Err(of_stream(&name, ApiError::new(Reason::Exists, why)));
        }
        let action = Action::Commit {
            group: group.clone(),
            generation: None,
            next_seq: Some(next_seq),
            note: new.metadata,
            leader_epoch: None,
        };
        Ok(Operation { stream_id: Some(stream_id), ..Operation::new(name, action) })
    }

    /// Ends the import of a topic, and so opens it for producers.
    pub(crate) async fn finish_import(
        &self,
        request: v1::FinishImportRequest,
        deadline: Instant,
    ) -> Result<(), ApiError> {
        let v1::FinishImportRequest { topic, stream_id, next_offsets } = request;
        let name = name_of("topic", &topic)?;
        self.allow(Right::Operate, &name)?;
        let next_seqs = next_offsets.into_iter().map(|offset| offset.saturating_add(1)).collect();
        let finish = vec![step(&name, Some(stream_id), ImportAction::Finish(next_seqs))];
        let what = format!("finish the import of the topic {name}");
        self.node.operate(what, self.carry_out_here(finish, deadline)).await
    }

    async fn carry_out_here(&self, all: Vec<Operation>, deadline: Instant) -> Result<(), ApiError> {
        submit::begin_here(&self.node, Request::of(all), deadline).await.map(drop)
    }
}
