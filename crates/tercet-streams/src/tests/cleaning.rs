//! Tables of what the cleaner does. A log is a text with one letter for each segment: `x` is dead, `L` is
//! live. Entry 1 begins the catalog, so the first letter is entry 2.

use std::ops::RangeInclusive;
use std::time::Duration;

use tercet_wal::KIND_RELOCATE;

use super::situation::{SEGMENT, Situation, Tweak};
use super::*;
use crate::format::EntryBody;
use crate::leader::census::Tally;
use crate::leader::cleaner::{Cleaner, CleanerStage};
use crate::leader::copies::{Duplicates, live_batches};
use crate::leader::view::MemberWait;

fn situation(log: &str) -> Situation {
    let (mut pair, mut entries) = (Pair::new(), vec![entry(1, KIND_CATALOG, (1, 0), &[])]);
    let bytes = usize::try_from(SEGMENT).unwrap() - 320;
    for letter in log.chars() {
        entries.push(pair.decide(&[on(&letter.to_string(), append(1, bytes))]).unwrap());
    }
    let delete = [on("x", Action::Create(Retention::default())), on("x", Action::Delete)];
    entries.push(pair.decide(&delete).unwrap());
    Situation::new(pair.follower, entries)
}

/// Lets a cleaner work until it proposes a trim, or rests. Returns its steps in words.
fn clean(at: &mut Situation, cleaner: &mut Cleaner) -> String {
    let tally = Tally { dead: at.corrupt.iter().copied().collect(), ..Tally::default() };
    let (mut steps, mut wait) = (Vec::new(), MemberWait::default());
    for _ in 0..10 {
        let mut proposals = cleaner.plan(&at.view(), &tally, &mut wait);
        if let Some((first, last)) = cleaner
            .next_slice(&at.catalog, 1)
            .map(RangeInclusive::into_inner)
            .filter(|_| proposals.is_empty())
        {
            let slice = at.entries.iter().filter(|it| (first..=last).contains(&it.header.index));
            let slice = slice.take_while(|it| !at.corrupt.contains(&it.header.index));
            proposals = cleaner.scan(&at.catalog, 1, &Vec::from_iter(slice.cloned()));
        }
        for proposal in proposals {
            let new = match proposal {
                Proposal::Entry(new) => new,
                Proposal::Trim { last, .. } => {
                    steps.push(format!("trim {last}"));
                    return steps.join(", ");
                }
            };
            let entry =
                entry(at.catalog.index + 1, KIND_RELOCATE, (1, 0), &Vec::from_iter(new.pieces()));
            at.catalog.apply(&entry).unwrap();
            cleaner.note_appended(entry.header.index);
            steps.push(format!("copy {}", batches_of(&entry).len()));
            at.entries.push(entry);
        }
    }
    steps.push(match cleaner.stage {
        CleanerStage::Skipping => "skipping".to_owned(),
        CleanerStage::Blocked(span) => format!("blocked by {}", span.first_seq),
        CleanerStage::Copying { until, .. } => format!("copying until {until}"),
    });
    steps.join(", ")
}

#[test]
fn the_cleaner_copies_only_when_that_pays() {
    let mostly_dead = "LxLxxxxxxxxxxxxxxxxx";
    let half_dead = "LxLxLxLxLxLxLxLxLxLx";
    let short = |at: &mut Situation| at.spare = 8 * SEGMENT;
    let behind = |at: &mut Situation| at.node.slowest = 1;
    let table: [(&str, &str, Tweak<'_>, &str); 13] = [
        ("all is live", "LLLLLLLLLLLLLLLLLLLL", &|_| {}, "blocked by 1"),
        ("a dead beginning needs no copy", "xxxxLLLLLLLLLLLLLLLL", &|_| {}, "trim 5"),
        (
            "too little for a head",
            "xLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLL",
            &|_| {},
            "blocked by 1",
        ),
        ("more is dead than live", mostly_dead, &|_| {}, "copy 2, trim 22"),
        ("half is not enough", half_dead, &|_| {}, "blocked by 1"),
        ("unless space is short", half_dead, &short, "copy 1, trim 3"),
        (
            "a full minority is no reason",
            half_dead,
            &|at| at.node.has_full_peers = true,
            "blocked by 1",
        ),
        (
            "refused records are",
            half_dead,
            &|at| (at.node.has_full_peers, at.node.refuses_records) = (true, true),
            "copy 1, trim 3",
        ),
        ("copies need room", mostly_dead, &|at| at.has_room = false, "blocked by 1"),
        (
            "one trim at a time",
            "xxxxLLLLLLLLLLLLLLLL",
            &|at| at.node.is_trimming = true,
            "blocked by 1",
        ),
        ("a member catches up", mostly_dead, &behind, "copying until 13"),
        ("a trim waits for it, too", "xxxxLLLLLLLLLLLLLLLL", &behind, "blocked by 1"),
        (
            "a dead corrupt entry goes",
            "LxLLLLLLLLLLLLLLLLLL",
            &|at| at.corrupt = vec![3],
            "copy 1, trim 3",
        ),
    ];
    for (what, log, change, expected) in table {
        let mut at = situation(log);
        change(&mut at);
        let mut cleaner = Cleaner::new(at.catalog.index);
        assert_eq!(clean(&mut at, &mut cleaner), expected, "{what}");
    }
}

/// A reader of one stream would otherwise have to read the other, too.
#[test]
fn streams_share_an_entry_only_on_a_disk_that_is_nearly_full() {
    for (spare, expected) in [(8, "copy 1, copy 1, trim 3"), (6, "copy 2, trim 3")] {
        let mut at = situation(&format!("AB{}", "Lx".repeat(19)));
        at.spare = spare * SEGMENT;
        let mut cleaner = Cleaner::new(at.catalog.index);
        assert!(cleaner.is_short_of_space(&at.view()));
        assert_eq!(clean(&mut at, &mut cleaner), expected);
    }
}

#[test]
fn copying_goes_on_when_a_member_makes_no_progress() {
    let mut at = situation("LxLxxxxxxxxxxxxxxxxx");
    let mut cleaner = Cleaner::new(at.catalog.index);
    at.node.slowest = 1;
    assert!(clean(&mut at, &mut cleaner).starts_with("copying"));
    at.node.now += Duration::from_secs(10);
    assert_eq!(clean(&mut at, &mut cleaner), "copy 2, blocked by 1");
}

#[test]
fn the_next_leader_copies_nothing_again() {
    let mut at = situation("LxLxLxLxLxLxLxLxLxLx");
    at.spare = 8 * SEGMENT;
    assert_eq!(clean(&mut at, &mut Cleaner::new(0)), "copy 1, trim 3");
    assert_eq!(clean(&mut at, &mut Cleaner::new(0)), "trim 3");
}

#[test]
fn an_operator_gets_a_live_log_cleaned_and_waits_little_for_a_paused_member() {
    let mut at = situation("LxLLLLLLLLLLLLLLLLLL");
    let mut cleaner = Cleaner::new(at.catalog.index);
    (cleaner.wanted, at.node.slowest) = (at.catalog.index, 1);
    assert_eq!(clean(&mut at, &mut cleaner), "copying until 2");
    at.node.now += Duration::from_secs(10);
    assert_eq!(clean(&mut at, &mut cleaner), "copy 1, trim 3");
}

#[test]
fn the_copies_of_an_incomplete_group_are_not_kept_twice() {
    let mut at = situation("ABAB");
    // Copies the next step as a new leader, and returns the number of batches in each entry.
    let step = |at: &mut Situation, until: u64, appended: usize| {
        let mut cleaner = Cleaner::new(0);
        cleaner.plan(&at.view(), &Tally::default(), &mut MemberWait::default());
        cleaner.stage = CleanerStage::Copying { until, waiting: Vec::new() };
        let from = usize::try_from(at.catalog.cleaned).unwrap();
        let proposals = cleaner.scan(&at.catalog, 1, &at.entries[from..]);
        let mut counts = Vec::new();
        for proposal in proposals.into_iter().take(appended) {
            let Proposal::Entry(new) = proposal else { panic!("a scan only copies") };
            let copies =
                entry(at.catalog.index + 1, KIND_RELOCATE, (1, 0), &Vec::from_iter(new.pieces()));
            at.catalog.apply(&copies).unwrap();
            counts.push(batches_of(&copies).len());
            at.entries.push(copies);
        }
        let noop = entry(at.catalog.index + 1, 1, (1, 0), &[]);
        at.catalog.apply(&noop).unwrap();
        at.entries.push(noop);
        counts
    };
    assert_eq!((step(&mut at, 6, 1), at.catalog.cleaned), (vec![2], 0));
    assert_eq!((step(&mut at, 6, 2), at.catalog.cleaned), (vec![2, 2], 6));

    let mut duplicates = Duplicates::NONE;
    let copied = at.entries[6..].iter().map(|entry| {
        let mut live = live_batches(&at.catalog, entry);
        live.retain(|(span, _)| !duplicates.is_copied(entry.header.index, span));
        duplicates.note(EntryBody::of(entry).and_then(|it| it.cleaned), &live, at.catalog.index);
        live.len()
    });
    assert_eq!(Vec::from_iter(copied), [2, 0, 0, 2, 0]);
    let (span, _) = live_batches(&at.catalog, &at.entries[6]).remove(0);
    assert!(!duplicates.is_copied(at.catalog.index + 1, &span), "that may be the only copy");
}

#[test]
fn a_deletion_during_a_round_on_a_full_disk_earns_one_more() {
    let mut at = situation("BBBLLLLLLLLLLLLLLLLL");
    let mut cleaner = Cleaner::new(at.catalog.index);
    let mut is_in_round = |at: &Situation| {
        cleaner.plan(&at.view(), &Tally::default(), &mut MemberWait::default());
        cleaner.is_short_of_space(&at.view())
    };
    at.node.refuses_records = true;
    assert!(is_in_round(&at));
    at.catalog.change(at.catalog.id_of("B").unwrap(), Change::Delete).unwrap();
    at.first_index = at.catalog.index + 1;
    assert_eq!([is_in_round(&at), is_in_round(&at)], [true, false]);
}
