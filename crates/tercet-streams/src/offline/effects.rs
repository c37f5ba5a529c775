//! What an entry does, in words, for an operator who looks for the entry with a mistake.
//!
//! A [`CatalogReplay`] has followed the log up to the entry before, so it knows the names for the
//! ids of streams. Each change and each batch in the entry may become a phrase.

use std::ops::Range;

use tercet_wal::Entry;

use super::CatalogReplay;
use crate::catalog::{ImportChange, PassStep, QueueChange, TransactionChange};
use crate::format::{Change, EntryBody, Receipt, has_new_records};
use crate::{ConsumerName, TransactionPhase};

/// The effects of one entry on the streams.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct EntryEffects {
    /// The leader's time of day in milliseconds since 1970, if the entry has it.
    pub time_ms: Option<u64>,
    /// The name of the client that asked for it, if it has one.
    pub client: Option<String>,
    /// Phrases such as "deletes orders".
    pub actions: Vec<String>,
}

impl CatalogReplay {
    /// Describes the next entry. Unless `all` is set, it names only what can remove records or offsets.
    pub fn effects(&self, entry: &Entry, all: bool) -> EntryEffects {
        let body = EntryBody::of(entry);
        let seqs = entry.header.first_seq..entry.header.next_seq();
        // An entry of a log without streams has no such body. Its header counts its records.
        let plain = (all && body.is_none() && !seqs.is_empty()).then(|| appends("default", seqs));
        let Some(receipt) = Receipt::of(entry).filter(|_| body.is_some() || plain.is_some()) else {
            return EntryEffects::default();
        };
        let body = body.unwrap_or_default();
        let created = body.created();
        // An internal stream with the survivors of a compaction goes by the name of its owner.
        let name = |id| {
            let known = self
                .catalog()
                .and_then(|catalog| catalog.owner_of(id).or(catalog.get(id)))
                .map(|stream| &stream.name);
            known
                .or(created.get(&id))
                .map_or_else(|| format!("the stream with id {id}"), ToString::to_string)
        };
        // An internal stream without an owner has the members of a group, or an unfinished base. Its
        // trims are many, and no user asks for them.
        let has_no_owner = |id| {
            self.catalog()
                .is_some_and(|catalog| catalog.get(id).is_some() && catalog.owner_of(id).is_none())
        };
        let changes = body.changes().filter_map(|(id, change)| match change {
            Change::Delete | Change::Trim(_) | Change::Settings(_) if !all && has_no_owner(id) => {
                None
            }
            Change::Delete => Some(format!("deletes {}", name(id))),
            Change::Trim(cut) => Some(format!("trims {} before {}", name(id), cut.first_seq)),
            Change::Configure(_) => Some(format!("sets the limits of {}", name(id))),
            Change::Create(name, _) => all.then(|| format!("creates {name}")),
            Change::Settings(_) => Some(format!("changes the settings of {}", name(id))),
            Change::Consumer(consumer, None) => Some(format!("deletes the offsets of {consumer}")),
            Change::Offset(consumer, position) => all.then(|| {
                let to = position
                    .filter(crate::catalog::Offset::is_position)
                    .map_or("none".to_owned(), |offset| offset.next_seq.to_string());
                format!("sets the position of {consumer} in {} to {to}", name(id))
            }),
            Change::Pass(PassStep::Switch { tail, .. }) => {
                Some(format!("compacts {} before {}", name(id), tail.first_seq))
            }
            Change::Pass(PassStep::Want(_)) => {
                Some(format!("asks for a compaction of {}", name(id)))
            }
            Change::Transaction(key, TransactionChange::State(state)) if !state.is_open() => {
                let old = self.catalog()?.transactions.by_key.get(&key)?.state;
                let commits = state.phase == TransactionPhase::Committed;
                let verb = if commits { "commits" } else { "aborts" };
                // Only `all` names it: a restore aborts what is open, so it cannot undo an abort.
                (old.is_open() && all).then(|| format!("{verb} the transaction of {:?}", key.1))
            }
            Change::Queue(queue, QueueChange::Reset(_)) => {
                Some(format!("moves the queue {queue} in {}", name(id)))
            }
            Change::Queue(queue, _) => {
                all.then(|| format!("changes jobs of the queue {queue} in {}", name(id)))
            }
            Change::Import(ImportChange::Finish) => {
                all.then(|| format!("finishes the import of {}", name(id)))
            }
            Change::Pass(_)
            | Change::Import(_)
            | Change::Transaction(..)
            | Change::Producer(..)
            | Change::Consumer(..)
            | Change::Owner(_)
            | Change::CreatedAfter(_)
            | Change::Upgrade(_)
            | Change::Extend(_) => None,
        });
        let has_records = all && has_new_records(entry);
        let spans = body.batches().take_while(|_| has_records).map(|batch| batch.span);
        let batches = spans.map(|span| appends(&name(span.stream), span.seqs()));
        EntryEffects {
            time_ms: Some(receipt.time_of_day_ms).filter(|time| *time > 0),
            client: Some(receipt.client.to_string()).filter(|name| !name.is_empty()),
            actions: changes.chain(batches).chain(plain).collect(),
        }
    }
}

/// Returns the groups that an entry removes, as a leader does with those that were idle too long.
pub fn swept_groups(entry: &Entry) -> Vec<ConsumerName> {
    let removed = |(_, change)| {
        let Change::Consumer(name, rest) = change else { return None };
        rest.is_none_or(|consumer| consumer.group.is_none()).then_some(name)
    };
    EntryBody::of(entry).unwrap_or_default().changes().filter_map(removed).collect()
}

fn appends(stream: &str, seqs: Range<u64>) -> String {
    match (seqs.start, seqs.end - 1) {
        (first, last) if first == last => format!("appends record {first} of {stream}"),
        (first, last) => format!("appends records {first} to {last} of {stream}"),
    }
}
