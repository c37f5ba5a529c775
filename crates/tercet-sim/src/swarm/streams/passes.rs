//! The oracle's checks of the steps by which a leader compacts a stream.

use tercet_raft::{Invariant, Violation};
use tercet_wal::EntryHeader;

use super::extended::{Initiative, Step};
use super::model::compaction::OpenPass;
use super::model::{List, State};
use super::requests::TABLE;
use crate::swarm::run::Found;
use crate::swarm::watch::Watch;

/// Carries out the steps in an entry of a leader's own. Only the table is ever compacted.
pub(super) fn apply(
    (header, own): (&EntryHeader, &Initiative),
    (state, lists): (&mut State, &[List]),
    watch: &mut Watch,
) -> Found {
    let wrong = |rule: &str| {
        Violation::new(
            Invariant::Durability,
            format!("entry {} has {own:?}, but {rule}", header.index),
        )
    };
    if let Some(id) = own.appends_to.filter(|_| !own.aborts) {
        let mut open = state.streams.values_mut().filter_map(|stream| stream.open_pass.as_mut());
        let pass = open.find(|pass| (pass.id, pass.term) == (id, header.term));
        pass.ok_or_else(|| wrong("no pass of its term writes these survivors"))?.entries += 1;
    }
    for step in &own.steps {
        let stream = state.streams.get_mut(TABLE).ok_or_else(|| wrong("there is no table"))?;
        match (*step, stream.open_pass.take()) {
            (Step::Begin(id), None) => {
                stream.open_pass =
                    Some(OpenPass { id, term: header.term, entries: 0, first: stream.first.0 });
            }
            (Step::Abort, Some(pass)) if pass.term == header.term => watch.count("a pass aborted"),
            (Step::Abort, Some(_)) => watch.count("a pass aborted by the next leader"),
            (Step::Switch { horizon, purged_seq }, Some(pass)) if pass.term == header.term => {
                let states = [
                    (true, "a pass complete"),
                    (pass.entries > 1, "a pass of several entries"),
                    (horizon < stream.next, "a pass ended before the tail"),
                    (
                        (stream.horizon() + 1..=horizon).contains(&stream.gap_seq()),
                        "a pass across a gap",
                    ),
                    (
                        (stream.horizon().max(stream.gap_seq())..horizon)
                            .any(|seq| stream.is_aborted(seq)),
                        "a pass across an abort",
                    ),
                    (
                        horizon < stream.next && horizon == stream.done_before(stream.first.1),
                        "a pass stopped at an unfinished job",
                    ),
                    (pass.first < stream.first.0, "a trim during a pass"),
                    (purged_seq > stream.passes.purged_seq, "a tombstone removed"),
                ];
                states.into_iter().filter(|it| it.0).for_each(|it| watch.count(it.1));
                let list = &lists[stream.list];
                stream.switch(list, (horizon, purged_seq), header.time_ms).map_err(wrong)?;
            }
            (_, pass) => return Err(wrong(&format!("the open pass is {pass:?}"))),
        }
    }
    Ok(())
}
