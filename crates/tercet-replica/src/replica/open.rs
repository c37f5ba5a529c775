//! Opening a node's directory, forming the cluster, and starting Raft.
//!
//! The file `identity` says what the node is, and so how it starts:
//!
//! | the node is | it starts by |
//! | --- | --- |
//! | without a cluster | asking its peers (`Forming`) |
//! | a voter | running Raft on its log |
//! | quarantined: it has lost its state | running Raft without a vote, until it is readmitted |
//! | a survivor: a recovery begins with its log | asking its peers to join that |
//!
//! A node whose log is missing or corrupt must not vote as if it remembered its promises. So it
//! stores its quarantine and a new *incarnation*, the random number of its directory. Only then
//! does it move the old files to `lost/`.

use std::collections::{BTreeSet, VecDeque};

use tercet_raft::{Config, Incarnation, Index, LogPos, NodeId, NodeSet, Profile, Raft, Time};
use tercet_streams::Streams;
use tercet_streams::format::is_known;
use tercet_wal::{Disk, DiskFile, Entry, RecoveredLog, TornEntries, Wal, WalBatch, WalError};

use super::claims::read_mark;
use super::derived::Derived;
use super::encoder::EntryEncoder;
use super::maintenance::Timers;
use super::members::{FoundChanges, PeerAddresses};
use super::order::Orders;
use super::refusals::Refusals;
use super::rejections::Rejections;
use super::remembered::Requests;
use super::repair::{RepairSearch, entries};
use super::routes::Routing;
use super::send::PeerReads;
use super::space::Space;
use super::trim::PlannedTrim;
use super::values::ValuesWriter;
use super::waiters::Waiters;
use super::{FILES_INTERVAL, Log, Replica, ReplicaPhase};
use crate::config::ReplicaConfig;
use crate::content::{
    KIND_MEMBER, KIND_NOOP, KIND_READMIT, KIND_REVOKE, KIND_TRIM, check_known, kind_of,
};
use crate::dedup::{Checkpoint, KEPT_MS, LoggedRequest};
use crate::error::{OpenError, Unsupported, io};
use crate::forming::{FormStep, Forming};
use crate::generations::OtherGenerations;
use crate::health::DiskHealth;
use crate::identity::{Generation, Identity, IdentityError, IdentityState, Migration, Recovery};
use crate::io::{Effect, Level, NoticeKind, PeerMessage};
use crate::log_clock::LogClock;
use crate::log_head::{LogHead, salvage, trimmed_head};
use crate::migrate;
use crate::restore::{RESTORED_FILE, RestoreState};
use crate::revocations::Revocations;
use crate::values::{FILE, LogStart};
use crate::version::{PeerVersions, VERSION_MIN};

/// The size of the entries that are read at a time, in bytes.
const READ_BYTES: u64 = 4 << 20;
/// The directory for the files of a node that lost its state. They are kept for people and for
/// `tercet recover`.
pub(crate) const LOST_DIR: &str = "lost";

impl<D: Disk> Replica<D> {
    /// Opens a node's directory. It may be new, or intact, or the node may have lost its state.
    ///
    /// `lost` is the text of [`crate::Fatal::StateLost`], if that stopped the previous replica of
    /// this process. `random` must return numbers that no other node or process draws.
    ///
    /// # Errors
    /// Returns an error if the directory belongs to another node or cluster, or cannot be read. If
    /// the log is missing or corrupt, the node has lost its state and rejoins, which is no error.
    /// Only a survivor (`tercet recover`) cannot rejoin: it needs its log.
    pub fn open(
        mut disk: D,
        config: ReplicaConfig,
        lost: Option<String>,
        random: &mut dyn FnMut() -> u128,
        now: Time,
    ) -> Result<Self, OpenError> {
        let mut effects = VecDeque::new();
        // A restored directory has no identity of its own yet.
        adopt_restored(&mut disk, &config, random)?;
        let has_log = !disk.list("wal").map_err(io("list wal"))?.is_empty();
        let (found, mut lost) = match Identity::load(&mut disk) {
            Ok(found) => (found, lost),
            // A node that has sent a message has an intact identity, and a member has a log. This
            // directory has neither. So a crash interrupted its creation, and it counts as new. If
            // the node were quarantined, it could not help to form the cluster that would have to
            // readmit it.
            Err(IdentityError::Damaged) if !has_log && lost.is_none() => {
                let text = "the identity was not written whole: this directory counts as new";
                effects.push_back(Effect::info(text));
                (None, None)
            }
            Err(error @ IdentityError::Damaged) => (None, Some(error.to_string())),
            Err(error) => return Err(error.into()),
        };
        let (mut identity, mut identity_count) = match found {
            Some((mut identity, mut count)) => {
                check_identity(&identity, &config)?;
                // A web page has no old directories, and should not load the code for them.
                if cfg!(not(target_family = "wasm")) && identity.migration != Migration::Done {
                    migrate::run(&mut disk, &config.wal, &mut identity, &mut count)?;
                    effects.push_back(Effect::info("the directory of release 0.1.0 is migrated"));
                }
                if identity.state == IdentityState::Removed {
                    return Err(OpenError::Removed { node: identity.node.slot() });
                }
                if identity.version < VERSION_MIN {
                    effects.push_back(raise_version(&mut disk, &mut identity, &mut count)?);
                }
                (identity, count)
            }
            None => {
                if has_log {
                    lost.get_or_insert_with(|| "there is a log, but no identity".to_owned());
                }
                let name = config.cluster_name.clone();
                let mut identity = Identity::new(config.node, Incarnation(random()), name);
                // A node with the remains of a log was a member once. Without a log, the node
                // cannot know that, and asks all peers.
                if lost.is_some() {
                    identity.state = IdentityState::Quarantined;
                }
                (identity, 0)
            }
        };
        // A node that has begun a second log of a running cluster is fenced: it serves nothing.
        let fenced = read_mark(&mut disk, &identity, config.cluster_id.is_some());
        if let Some(why) = fenced.map_err(io("read the file fenced"))? {
            let mut replica = Self::unformed(disk, config, (identity, identity_count), random, now);
            replica.effects.push_back(Effect::notice(Level::Error, NoticeKind::Other, why.clone()));
            replica.fenced = Some(why);
            return Ok(replica);
        }
        if identity.has_remains {
            lost.get_or_insert_with(|| "it was giving up what it had when it stopped".to_owned());
        }
        let mut wal = None;
        let is_member = matches!(identity.state, IdentityState::Voter | IdentityState::Quarantined)
            && identity.cluster_id.is_some();
        if identity.state == IdentityState::Survivor {
            if cfg!(not(target_family = "wasm")) {
                crate::recover::finish_cut(&mut disk, &config.wal)?;
            }
            // The cluster is to begin again from this log. If the log is not intact, an operator
            // has to choose another survivor.
            let (mut wal, _) = Wal::open(&mut disk, config.wal.clone())?;
            // With the old catalog, the new generation would skip its own first entries.
            if let Some((head, _)) = salvage(&wal)? {
                wal.replace_head(&mut disk, head.frame)?;
            }
        }
        if is_member && lost.is_none() {
            match Wal::open(&mut disk, config.wal.clone()) {
                Ok(opened) => wal = Some(opened),
                Err(error) if is_memory_lost(&error) => lost = Some(error.to_string()),
                Err(error) => return Err(error.into()),
            }
        }
        if let Some(why) = &lost {
            let text = format!(
                "this node has lost its state ({why}): it has no vote until the others readmit it"
            );
            effects.push_back(Effect::notice(Level::Warning, NoticeKind::StateLost, text));
            identity.incarnation = Incarnation(random());
            identity.state = IdentityState::Quarantined;
            identity.has_remains = true;
            identity.restored = None;
        }
        // Store the quarantine durably before the old files are moved.
        if lost.is_some() || identity_count == 0 {
            identity_count += 1;
            identity.store(&mut disk, identity_count)?;
        }
        if lost.is_some() {
            identity_count = set_remains_aside(&mut disk, &mut identity, identity_count)?;
        }
        let mut replica = Self::unformed(disk, config, (identity, identity_count), random, now);
        replica.effects = effects;
        if is_member {
            let wal = match wal {
                Some(opened) => opened,
                None => replica.fresh_log()?,
            };
            match replica.run(wal, now) {
                // The start does not read all sealed segments, so a missing or corrupt part may
                // only be found here.
                Err(OpenError::Wal(error)) if is_memory_lost(&error) => {
                    let Self { disk, config, .. } = replica;
                    return Self::open(disk, config, Some(error.to_string()), random, now);
                }
                result => result?,
            }
        } else {
            let peers = replica.peers();
            let mut forming = Forming::new(replica.identity.clone(), peers, random(), now);
            forming.forms_any_size = replica.config.forms_any_size;
            forming.forms_unasked = replica.config.forms_unasked;
            forming.version_max = replica.config.version_max;
            forming.joins = replica.config.cluster_id;
            let listens = replica.config.listens;
            let is_new = replica.identity.generation.number == 0;
            forming.listens_until = (is_new && !listens.is_zero()).then(|| now.after(listens));
            let steps = forming.begin();
            replica.phase = ReplicaPhase::Forming(Box::new(forming));
            replica.form(steps, now)?;
        }
        Ok(replica)
    }

    /// Returns a replica that has no log, and asks nobody.
    fn unformed(
        disk: D,
        config: ReplicaConfig,
        (identity, identity_count): (Identity, u64),
        random: &mut dyn FnMut() -> u128,
        now: Time,
    ) -> Self {
        let without_cluster = Identity { cluster_id: None, ..identity.clone() };
        Self {
            // The core counts up from here, so the highest of the 64 bits stays clear.
            first_question: (random() >> 65) as u64,
            phase: ReplicaPhase::Forming(Box::new(Forming::new(
                without_cluster,
                Vec::new(),
                0,
                now,
            ))),
            config,
            disk,
            identity,
            identity_count,
            effects: VecDeque::new(),
            connected: NodeSet::EMPTY,
            routing: Routing::default(),
            fenced: None,
        }
    }

    /// Carries out the actions that [`Forming`] requests.
    pub(super) fn form(&mut self, steps: Vec<FormStep>, now: Time) -> Result<(), OpenError> {
        let mut wal = None;
        for step in steps {
            match step {
                FormStep::Send(to, message) => {
                    let incarnation = self.identity.incarnation;
                    let message = PeerMessage::Form { incarnation, message };
                    self.effects.push_back(Effect::Send { to, message });
                }
                FormStep::Store(mut identity) => {
                    let keeps_log = self.identity.state == IdentityState::Survivor;
                    if identity.state == IdentityState::Voter && !keeps_log {
                        // Create the log before the identity says that the node is a voter. A voter
                        // without a log counts as a node that lost its state.
                        wal = Some(self.first_log(&identity)?);
                    }
                    if matches!(identity.state, IdentityState::Voter | IdentityState::Quarantined) {
                        identity.restored = None;
                    }
                    self.identity_count += 1;
                    identity.store(&mut self.disk, self.identity_count)?;
                    self.identity = identity;
                }
                FormStep::Warn(text) => self.effects.push_back(Effect::warning(text)),
                FormStep::GiveUp(..) => unreachable!("the caller has looked for it"),
                FormStep::Done => {
                    let text = match self.identity.state {
                        IdentityState::Voter => "the cluster is formed",
                        IdentityState::Quarantined
                        | IdentityState::Fresh
                        | IdentityState::Removed
                        | IdentityState::Survivor => {
                            "the cluster exists already: this node has no vote until it is readmitted"
                        }
                    };
                    let formed = Effect::notice(Level::Info, NoticeKind::ClusterFormed, text);
                    self.effects.push_back(formed);
                    let wal = match wal.take() {
                        Some(fresh) => fresh,
                        None if self.identity.state == IdentityState::Quarantined => {
                            self.fresh_log()?
                        }
                        None => Wal::open(&mut self.disk, self.config.wal.clone())?,
                    };
                    self.run(wal, now)?;
                }
            }
        }
        Ok(())
    }

    /// Returns the log with which a founder begins: its restored one if the generation begins with
    /// the same, and otherwise an empty one.
    fn first_log(&mut self, identity: &Identity) -> Result<(Wal<D>, RecoveredLog), OpenError> {
        let Identity { restored, generation, .. } = identity;
        if restored.is_some() && *restored == generation.digest() {
            match Wal::open(&mut self.disk, self.config.wal.clone()) {
                Err(error) if is_memory_lost(&error) => {}
                opened => return Ok(opened?),
            }
        }
        self.fresh_log()
    }

    /// Creates an empty log. The files of an old log are moved to `lost/`.
    pub(super) fn fresh_log(&mut self) -> Result<(Wal<D>, RecoveredLog), OpenError> {
        set_aside(&mut self.disk).map_err(io("set the remains of an old log aside"))?;
        Ok((Wal::create(&mut self.disk, self.config.wal.clone())?, RecoveredLog::default()))
    }

    /// Starts Raft with this log. If it was trimmed, its *head* says what must still be known of
    /// the trimmed entries.
    pub(super) fn run(
        &mut self,
        (wal, recovered): (Wal<D>, RecoveredLog),
        now: Time,
    ) -> Result<(), OpenError> {
        if let Some(torn) = &recovered.torn_tail {
            let text = format!(
                "the log ended in a write that was cut short and never acknowledged: {torn:?}"
            );
            self.effects.push_back(Effect::notice(Level::Info, NoticeKind::TornTail, text));
        }
        let mut head = trimmed_head(&wal)?;
        let base = head.as_ref().map_or(LogPos::ORIGIN, LogHead::to);
        let first_seq = head.as_ref().map_or(1, |head| head.next_seq);
        let start = LogStart::of(head.as_ref());
        let catalog = head.as_mut().and_then(|head| head.catalog.take());
        let is_trim = |(index, kind): &(u64, u8)| (*kind == KIND_TRIM).then_some(*index);
        let mut log = Log {
            cluster_id: self.identity.cluster_id.expect("Raft runs in a cluster that is known"),
            streams: Streams::new(self.identity.incarnation.0, base.index.0, first_seq),
            copies: None,
            was_streams_job: false,
            others: OtherGenerations::default(),
            generation: self.identity.generation.number,
            versions: self.versions(),
            peer_versions: PeerVersions::default(),
            // This core is replaced below, when the changes of the members have been read.
            raft: Raft::new(self.raft_config(), tercet_raft::Recovered::default(), now),
            derived: Derived {
                requests: Requests::new(self.config.request_bytes_max),
                revocations: Revocations::default(),
                addresses: PeerAddresses::new(
                    self.config.addresses.clone(),
                    self.identity.generation.floor().index.0,
                ),
                trims: recovered.marks.iter().filter_map(is_trim).collect(),
            },
            wal,
            values: ValuesWriter::open(&mut self.disk, start, recovered.last_index)?,
            orders: Orders::default(),
            log_clock: LogClock::new(now),
            encoder: EntryEncoder::new(first_seq),
            waiters: Waiters::default(),
            refusals: Refusals::default(),
            rejections: Rejections::default(),
            peer_reads: PeerReads::new(),
            repairs: RepairSearch::new(now),
            applied: base.index.0,
            staged: None,
            unsynced: None,
            offered_head: None,
            planned_trim: PlannedTrim::None,
            has_job: false,
            space: Space::new(self.config.profile == Profile::Modern),
            lags: Default::default(),
            health: DiskHealth::default(),
            timers: Timers::default(),
            check_files_at: now.after(FILES_INTERVAL),
        };
        // If the checkpoint cannot be read, the log is read instead.
        let checkpoint = Checkpoint::load(&mut self.disk).unwrap_or(None);
        let table = head.as_ref().map(|head| head.table.clone()).unwrap_or_default();
        let changes = log.read_at_start(now, checkpoint, head, &recovered.marks)?;
        let faulty: BTreeSet<Index> = log.wal.faulty().map(|(index, _)| Index(index)).collect();
        let first_faulty = faulty.first().copied();
        let torn = recovered.torn_entries;
        let marks = recovered.marks;
        let recovered = tercet_raft::Recovered {
            hard_state: tercet_raft::HardState {
                term: tercet_raft::Term(recovered.hard_state.term),
                vote: recovered.hard_state.vote.and_then(NodeId::new),
            },
            base,
            runs: recovered.runs.iter().map(|(term, first)| LogPos::new(*term, *first)).collect(),
            last: Index(recovered.last_index),
            table,
            changes: changes.kinds,
            faulty,
            unread_changes: changes.unread,
            commit: Index::ZERO,
            first_question: self.first_question,
        };
        log.raft = Raft::new(self.raft_config(), recovered, now);
        if let Some(torn) =
            torn.filter(|torn| log.may_drop(*torn, self.identity.generation.floor()))
        {
            log.wal.stage(WalBatch { truncate_from: Some(torn.first), ..WalBatch::default() });
            log.wal.commit(&mut self.disk)?;
            drop(log);
            let text = format!(
                "the log ended in a write that was cut short and never acknowledged: it is dropped from entry {} on",
                torn.first
            );
            self.effects.push_back(Effect::notice(Level::Info, NoticeKind::TornTail, text));
            let reopened = Wal::open(&mut self.disk, self.config.wal.clone())?;
            return self.run(reopened, now);
        }
        if let Some(first) = first_faulty {
            let next = match log.raft.member_count() {
                1 => "see tercet explain",
                _ => "asking the others for a copy",
            };
            self.effects.push_back(Effect::warning(format!(
                "the log is damaged on this disk ({}, from entry {first} on): {next}",
                entries(log.raft.faulty_count())
            )));
        }
        let holds = |term, index| log.raft.term_at(Index(index)).is_some_and(|own| own.0 == term);
        let restored = self.identity.generation.digest().map(|digest| digest.get().into());
        log.streams.open((&mut self.disk, &log.wal), catalog, &marks, restored, holds);
        log.wal.fill_segments();
        log.check_free_space(&self.disk, &mut self.effects);
        self.phase = ReplicaPhase::Running(Box::new(log));
        Ok(())
    }

    pub(super) fn raft_config(&self) -> Config {
        let incarnation = self.identity.incarnation;
        Config {
            node: self.config.node,
            incarnation,
            genesis: self.identity.members.clone(),
            floor: self.identity.generation.floor(),
            quarantined: self.identity.state == IdentityState::Quarantined,
            profile: self.config.profile,
            rules: self.config.rules,
            heartbeat_interval: self.config.heartbeat_interval,
            election_timer_frozen: self.config.election_timer_frozen,
            election_timeout_min: self.config.election_timeout_min,
            election_timeout_max: self.config.election_timeout_max,
            #[allow(
                clippy::cast_possible_truncation,
                reason = "any 64 bits of a random number do"
            )]
            seed: self.config.seed.unwrap_or(incarnation.0 as u64),
            message_bytes_max: self.config.message_bytes_max,
            inflight_bytes_max: self.config.inflight_bytes_max,
            inflight_messages_max: self.config.inflight_messages_max,
            uncommitted_bytes_max: self.config.uncommitted_bytes_max,
        }
    }
}

impl<D: Disk> Log<D> {
    /// Returns whether this node has no peer to ask about torn entries, and can prove that no
    /// client got an answer for them. That `values.log` lacks them proves nothing: it is written
    /// after the answer.
    fn may_drop(&self, TornEntries { first, is_unsynced }: TornEntries, floor: LogPos) -> bool {
        let is_noop = |index| self.wal.header(index).is_ok_and(|header| header.kind == KIND_NOOP);
        // A corrupt entry that changes the members could hide a peer.
        let is_only_damage = self.wal.faulty().next().is_some_and(|(index, _)| index == first);
        self.raft.member_count() == 1
            && is_only_damage
            && first > floor.index.0
            && (is_unsynced || (first..=self.wal.last_index()).all(is_noop))
    }

    /// Reads the part of the log that must be known at the start. The changes of the members are
    /// returned, and the requests of the newest entries are added to the table. `head` is what is
    /// known of the trimmed entries. `marks` has the index and kind of each entry without records.
    fn read_at_start(
        &mut self,
        now: Time,
        checkpoint: Option<Checkpoint>,
        head: Option<LogHead>,
        marks: &[(u64, u8)],
    ) -> Result<FoundChanges, OpenError> {
        let mut changes = FoundChanges::default();
        let last = self.wal.last_index();
        let mut trimmed = None;
        if let Some((index, kind)) = marks.iter().copied().find(|(_, kind)| !is_known(*kind)) {
            return Err(Unsupported::Entry { index, kind }.into());
        }
        if let Some(head) = head {
            self.log_clock.set(head.time_ms, now);
            self.derived.addresses.trim(head.to().index.0, &head.addresses);
            self.derived.revocations.trim(head.to().index.0, head.revoked);
            trimmed = Some(head.requests.table);
        }
        for (index, _) in marks.iter().copied().filter(|(_, kind)| *kind == KIND_REVOKE) {
            self.derived.revocations.unread.insert(index);
            for entry in self.read_unless_corrupt(index, index)? {
                self.derived.revocations.note(&entry);
            }
        }
        // The table covers the entries before `unknown_from`. The later requests are read below.
        let (table, unknown_from) = match checkpoint {
            Some(checkpoint) if self.holds(checkpoint.index, checkpoint.term) => {
                (checkpoint.table, checkpoint.index + 1)
            }
            Some(_) | None => {
                let from = self.first_remembered()?;
                (trimmed.filter(|_| from == self.wal.first_index()).unwrap_or_default(), from)
            }
        };
        self.derived.requests.restore(table, unknown_from);
        // Always read from the last intact entry on. That gives the next sequence number and the
        // log time.
        let is_intact = |index: &u64| self.wal.read(*index, *index, 0).is_ok();
        let from =
            unknown_from.min((self.wal.first_index()..=last).rfind(is_intact).unwrap_or(last));
        let is_earlier = |(index, kind): &(u64, u8)| changes_members(*kind) && *index < from;
        for (index, kind) in marks.iter().copied().filter(is_earlier) {
            let found = self.read_unless_corrupt(index, index)?;
            self.note_change(found.first(), (index, kind), &mut changes);
        }
        let mut next = from.max(self.wal.first_index());
        while next <= last {
            let read = self.read_unless_corrupt(next, last)?;
            if read.is_empty() {
                let header = self.wal.header(next)?;
                self.note_corrupt_at_start(&header, next >= unknown_from);
                self.note_change(None, (next, header.kind), &mut changes);
                next += 1;
            }
            for entry in read {
                next = entry.header.index + 1;
                self.note_change(Some(&entry), (next - 1, entry.header.kind), &mut changes);
                self.encoder.next_seq = entry.header.next_seq();
                self.log_clock.follow(&entry.header, now);
                self.derived.requests.note_appended(&entry);
                if entry.header.index >= unknown_from
                    && let Some(request) = LoggedRequest::of(&entry)
                {
                    self.derived.requests.insert(request);
                }
            }
        }
        Ok(changes)
    }

    /// Records an entry if it changes the members. Without an entry, its bytes are corrupt.
    fn note_change(
        &mut self,
        entry: Option<&Entry>,
        (index, kind): (u64, u8),
        changes: &mut FoundChanges,
    ) {
        match entry {
            _ if !changes_members(kind) => {}
            Some(entry) => {
                changes.kinds.insert(Index(index), kind_of(entry));
                self.derived.addresses.note(entry);
            }
            None => {
                changes.unread.insert(Index(index));
            }
        }
    }

    /// Returns whether the log has a readable entry with this index and term.
    fn holds(&self, index: u64, term: u64) -> bool {
        let is_there = (self.wal.first_index()..=self.wal.last_index()).contains(&index);
        is_there && self.wal.header(index).is_ok_and(|header| header.term == term)
    }

    /// Returns an index before which no request is remembered. It may be lower than necessary.
    fn first_remembered(&self) -> Result<u64, WalError> {
        let first = self.wal.first_index();
        let last = self.wal.last_index();
        // A corrupt entry has no known time. It counts as 0, and the search below continues past
        // it.
        let time_ms = |index| match self.wal.header(index) {
            Err(WalError::Faulty { .. }) => Ok(0),
            header => header.map(|header| header.time_ms),
        };
        // Go back in steps that double, until an entry is older than any remembered request.
        let mut from = last.max(first);
        let mut step = 1024;
        let newest_ms = if last < first { 0 } else { time_ms(last)? };
        while from > first {
            let at_ms = time_ms(from)?;
            if at_ms > 0 && at_ms + KEPT_MS < newest_ms {
                break;
            }
            from = from.saturating_sub(step).max(first);
            step *= 2;
        }
        Ok(from)
    }

    /// Reads entries from `first` on. If that entry is corrupt, records this in the log and returns
    /// none.
    fn read_unless_corrupt(&mut self, first: u64, last: u64) -> Result<Vec<Entry>, OpenError> {
        let entries = match self.wal.read(first, last, READ_BYTES) {
            Err(WalError::Faulty { index, .. }) => {
                self.wal.note_faulty(index)?;
                Vec::new()
            }
            read => read?,
        };
        entries.iter().try_for_each(check_known)?;
        Ok(entries)
    }
}

const fn is_memory_lost(error: &WalError) -> bool {
    matches!(error, WalError::Missing { .. } | WalError::Corrupt { .. })
}

const fn changes_members(kind: u8) -> bool {
    matches!(kind, KIND_READMIT | KIND_MEMBER)
}

/// Makes a directory that was restored the survivor of its generation, in the configured slot.
fn adopt_restored<D: Disk>(
    disk: &mut D,
    config: &ReplicaConfig,
    random: &mut dyn FnMut() -> u128,
) -> Result<(), OpenError> {
    let restored = match RestoreState::load(disk).map_err(io("read the file restored"))? {
        RestoreState::Absent => return Ok(()),
        RestoreState::Interrupted => return Err(OpenError::HalfRestored),
        RestoreState::Complete(restored) => restored,
    };
    let floor = restored.floor;
    let digest = Some(restored.digest);
    let identity = Identity {
        generation: Generation {
            number: restored.generation,
            origin: Some(restored.origin),
            recovery: Some(Recovery { survivor: config.node, floor, digest }),
        },
        state: IdentityState::Survivor,
        restored: digest,
        version: restored.version,
        ..Identity::new(config.node, Incarnation(random()), config.cluster_name.clone())
    };
    check_identity(&identity, config)?;
    // If a crash has left an identity, no peer has heard of it.
    identity.store(disk, 1)?;
    let removed = disk.sync_dir("").and_then(|()| disk.remove(RESTORED_FILE));
    removed.and_then(|()| disk.sync_dir("")).map_err(io("remove the file restored"))
}

/// Gives a directory of an earlier release the oldest version that this program runs. Returns a
/// line for the log.
///
/// Only the identity changes. The catalog rises with the leader's next entry, so at the same index
/// on all nodes.
fn raise_version<D: Disk>(
    disk: &mut D,
    identity: &mut Identity,
    count: &mut u64,
) -> Result<Effect, OpenError> {
    let old = std::mem::replace(&mut identity.version, VERSION_MIN);
    *count += 1;
    identity.store(disk, *count)?;
    Ok(Effect::info(format!(
        "the directory rose from cluster version {old} to {VERSION_MIN}: programs before 0.4.0 cannot open it, \
         and are refused as peers"
    )))
}

fn check_identity(identity: &Identity, config: &ReplicaConfig) -> Result<(), OpenError> {
    if identity.version > config.version_max {
        return Err(Unsupported::Version { found: identity.version }.into());
    }
    if identity.cluster_name != config.cluster_name {
        return Err(OpenError::OtherCluster {
            found: identity.cluster_name.clone(),
            expected: config.cluster_name.clone(),
        });
    }
    // A fresh node holds at most a genesis, and no record.
    if let (Some(found), Some(expected)) = (identity.generation.origin, config.cluster_id)
        && found != expected
        && identity.state != IdentityState::Fresh
    {
        return Err(OpenError::OtherId { found, expected });
    }
    if identity.node != config.node {
        return Err(OpenError::OtherNode {
            found: identity.node.slot(),
            expected: config.node.slot(),
        });
    }
    Ok(())
}

/// Moves the files of an earlier incarnation away, and then records that in the identity. Returns
/// the new count of the identity's stores.
fn set_remains_aside<D: Disk>(
    disk: &mut D,
    identity: &mut Identity,
    count: u64,
) -> Result<u64, OpenError> {
    set_aside(disk).map_err(io("set the remains of the old log aside"))?;
    identity.has_remains = false;
    identity.store(disk, count + 1)?;
    Ok(count + 1)
}

/// Moves the files of an earlier incarnation to `lost/`: its log, and `values.log`, which may have
/// more records than the log. They replace the files of an earlier loss.
fn set_aside<D: Disk>(disk: &mut D) -> std::io::Result<()> {
    Checkpoint::remove(disk)?;
    tercet_streams::remove_files(disk)?;
    let values = disk.open(FILE)?.map_or(Ok(0), |file| file.len())?;
    if values > 0 {
        disk.rename(FILE, &format!("{LOST_DIR}/{FILE}"))?;
        disk.sync_dir(LOST_DIR)?;
        disk.sync_dir("")?;
    }
    let segments = disk.list("wal")?;
    if segments.is_empty() {
        return Ok(());
    }
    let is_of_a_log = |name: &String| !name.starts_with("values");
    for name in disk.list(LOST_DIR)?.into_iter().filter(is_of_a_log) {
        disk.remove(&format!("{LOST_DIR}/{name}"))?;
    }
    for name in segments {
        disk.rename(&format!("wal/{name}"), &format!("{LOST_DIR}/{name}"))?;
    }
    disk.sync_dir("wal")?;
    disk.sync_dir(LOST_DIR)?;
    Ok(())
}
