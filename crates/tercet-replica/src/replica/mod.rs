//! The replica: everything that happens between the arrival of a message and its answer.
//!
//! A public function that takes an input steps the core and carries out the core's outputs. Writes
//! are only staged at first. [`Replica::begin_flush`] plans the write of everything that is staged.
//! The driver carries it out on another thread. [`Replica::end_flush`] then informs the core, and
//! applies the entries that are committed. Meanwhile the driver sends messages and takes inputs. So
//! a leader's entries are in flight to the followers while its own disk writes them, and no
//! heartbeat waits for a disk.
//!
//! `Replica` is the node: its identity, its disk and its connections. Until it knows its cluster,
//! it is *forming*. Then it has a `Log`, which holds all that the cluster shares. The *core* is
//! Raft. Results wait as `Effect`s until the driver polls them.

mod claims;
mod clean;
mod derived;
mod encoder;
mod flush;
mod form;
mod jobs;
mod lag;
mod maintenance;
mod members;
mod open;
mod order;
mod outputs;
mod queries;
mod refusals;
mod rejections;
mod remembered;
mod repair;
mod routes;
mod send;
mod space;
mod submit;
mod trim;
mod upgrade;
mod values;
mod waiters;

use std::collections::VecDeque;
use std::time::Duration;

use tercet_raft::{
    BarrierId, DropReason, Event, Index, Input, LogPos, Message, NodeId, NodeSet, Raft, RoleKind,
    Time, TransferError, WriteId,
};
use tercet_streams::{ReadError, Reading, Streams};
use tercet_wal::{Disk, Entry, Wal, WalError};

pub use self::claims::Introduction;
pub use self::clean::Cleaned;
use self::derived::Derived;
use self::encoder::EntryEncoder;
pub use self::jobs::{CompletedJob, PendingJob};
pub use self::lag::Behind;
use self::lag::Lags;
use self::maintenance::Timers;
pub(crate) use self::members::PeerAddresses;
pub(crate) use self::open::LOST_DIR;
use self::order::Orders;
pub use self::queries::CommittedEntries;
use self::refusals::{FIRST_BARRIER, Refusals};
use self::rejections::Rejections;
use self::repair::RepairSearch;
use self::routes::Routing;
pub use self::routes::{Route, Routes};
use self::send::PeerReads;
pub use self::send::{CompletedRead, PendingRead};
use self::space::Space;
use self::submit::Proposed;
pub use self::values::UNKNOWN_VALUES_ADVICE;
use self::values::ValuesWriter;
use self::waiters::Waiters;
use crate::config::ReplicaConfig;
use crate::content::{
    LoggedContent, LoggedEntry, can_be_applied, check_known, logged_entry, metas_match,
};
use crate::error::{Fatal, fatal};
use crate::forming::{FormMessage, Forming};
use crate::generations::OtherGenerations;
use crate::health::DiskHealth;
use crate::identity::Identity;
use crate::io::{Alarms, Effect, LabInput, Member, MemoryUse, PeerMessage, ReplicaStatus};
use crate::log_clock::LogClock;
use crate::revocations::Revoked;
use crate::version::{PeerVersions, Versions};

/// The time between two checks whether files were deleted, replaced or shortened.
const FILES_INTERVAL: Duration = Duration::from_millis(50);

/// A member must hear no leader for this many times the longest election timeout before it agrees
/// that its generation ends.
const LEADERLESS_TIMEOUTS: u32 = 10;

/// The size of the entries that `logged` reads at a time, in bytes.
const READ_BYTES: u64 = 1 << 20;

/// The data that belongs to the current input of the core.
#[derive(Debug, Default)]
struct Incoming {
    /// The entries that came with the message, in order.
    entries: Vec<Entry>,
    /// The proposed submits, in the order of their proposals.
    proposals: VecDeque<Proposed>,
    /// The accepted submits with the indexes of their entries, in order.
    accepted: VecDeque<(u64, Proposed)>,
}

/// The log that this node shares with its cluster: the core, the entries on disk, the requests and
/// records in them, and everything that waits for an entry. A node that knows no cluster has none.
#[derive(Debug)]
struct Log<D: Disk> {
    /// The id of the cluster. Each generation has its own: a recovery or a restore begins a new
    /// one.
    cluster_id: u128,
    /// The knowledge of this node about other generations.
    others: OtherGenerations,
    /// The number of the generation that this log belongs to.
    generation: u64,
    /// The versions that this node names in each message.
    versions: Versions,
    peer_versions: PeerVersions,
    raft: Raft,
    wal: Wal<D>,
    /// Writes `values.log`.
    values: ValuesWriter<D>,
    /// An unfinished read of relocated records for `values.log`. The next job continues it.
    copies: Option<Box<Reading>>,
    streams: Streams<D::File>,
    /// The requests, revocations, addresses and trims in the log.
    derived: Derived,
    /// The last request of each connection, so that none overtakes another.
    orders: Orders,
    log_clock: LogClock,
    encoder: EntryEncoder,
    /// The submits and reads that wait for an entry.
    waiters: Waiters,
    /// The refusals that wait for the proof that this leader's log is current.
    refusals: Refusals,
    /// What is known of entries that followers cannot decode.
    rejections: Rejections,
    /// The reads from the disk that messages to peers wait for.
    peer_reads: PeerReads<D::File>,
    /// The search for corrupt entries, and their intact copies.
    repairs: RepairSearch,
    /// A head from the leader, with its position, on which this node has not acted.
    offered_head: Option<(LogPos, Entry)>,
    /// A leader's next trim, while a job makes its entry.
    planned_trim: trim::PlannedTrim,
    /// The last applied index. Readers see the records up to this entry.
    applied: u64,
    /// The last write of the core that is staged.
    staged: Option<WriteId>,
    /// The last write of the core that is written, but not synced yet.
    unsynced: Option<WriteId>,
    /// Whether a background job is running.
    has_job: bool,
    /// Whether the last one was for streams. They take turns with the others.
    was_streams_job: bool,
    /// Which disks are full.
    space: Space,
    /// Which nodes are behind.
    lags: Lags,
    /// Whether this node's disk has become slow.
    health: DiskHealth,
    timers: Timers,
    /// When `check` is due.
    check_files_at: Time,
}

/// What a [`Log`] borrows from its node for one call.
struct NodeParts<'a, D> {
    now: Time,
    config: &'a ReplicaConfig,
    disk: &'a mut D,
    identity: &'a mut Identity,
    identity_count: &'a mut u64,
    effects: &'a mut VecDeque<Effect>,
    connected: NodeSet,
}

/// One node's replica. The documentation of the crate describes its parts and its driver.
#[derive(Debug)]
pub struct Replica<D: Disk> {
    config: ReplicaConfig,
    disk: D,
    identity: Identity,
    /// The number of times that the identity was stored.
    identity_count: u64,
    phase: ReplicaPhase<D>,
    effects: VecDeque<Effect>,
    connected: NodeSet,
    /// The addresses from which peers have called.
    routing: Routing,
    /// The reason why this node serves nothing; see `claims.rs`.
    fenced: Option<String>,
    /// The number after which the core numbers its requests to leaders. It is random, so that each
    /// start uses other numbers.
    first_question: u64,
}

#[derive(Debug)]
enum ReplicaPhase<D: Disk> {
    Forming(Box<Forming>),
    Running(Box<Log<D>>),
}

impl<D: Disk> Replica<D> {
    /// Returns all nodes that this one knows of: those in its configuration, and the members.
    fn peers(&self) -> Vec<NodeId> {
        let members = self.raft().into_iter().flat_map(|raft| raft.table().slots.keys());
        let known: NodeSet = self.config.members.iter().chain(members).copied().collect();
        known.iter().filter(|node| *node != self.config.node).collect()
    }

    /// Returns the members, or an empty list until the cluster is formed.
    pub fn members(&self) -> Vec<Member> {
        self.log().map_or(Vec::new(), Log::members)
    }

    /// Returns the names that the log has revoked, or `None` until the cluster is formed.
    pub fn revoked(&self) -> Option<&Revoked> {
        self.log().map(|log| &log.derived.revocations.names)
    }

    /// Returns whether no revocation is missing from this node's log that it once had, or that came
    /// before the node joined.
    pub fn knows_revocations(&self) -> bool {
        self.log().is_some_and(|log| {
            log.raft.role() != RoleKind::Quarantined && log.derived.revocations.unread.is_empty()
        })
    }

    /// Returns the next action or report for the driver, if there is one.
    pub fn poll_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    /// Returns the time at which [`Self::tick`] is due.
    pub fn poll_timeout(&self) -> Time {
        match &self.phase {
            ReplicaPhase::Forming(forming) => forming.poll_timeout(),
            ReplicaPhase::Running(log) => {
                let files = log.check_files_at;
                log.raft.poll_timeout().map_or(files, |raft| raft.min(files))
            }
        }
    }

    /// Returns the node's identity.
    pub const fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Returns the core, or `None` until the cluster is formed.
    pub fn raft(&self) -> Option<&Raft> {
        match &self.phase {
            ReplicaPhase::Forming(_) => None,
            ReplicaPhase::Running(log) => Some(&log.raft),
        }
    }

    /// Returns the state of the node, for people and tools.
    pub fn status(&self) -> ReplicaStatus {
        let identity = self.identity.clone();
        match &self.phase {
            ReplicaPhase::Forming(forming) => ReplicaStatus {
                identity,
                raft: None,
                awaited: forming.awaited(),
                awaits_order: forming.awaits_order(),
                recovery: forming.recovery(),
                strangers: Vec::new(),
                is_outsider: false,
                is_unwritable: false,
                next_seq: 1,
                disk_full: false,

                refuses_records: false,
                values_index: 0,
                remembered_requests: 0,
                slow_disk: None,
                values_error: None,
                unknown_values: Vec::new(),
            },
            ReplicaPhase::Running(log) => ReplicaStatus {
                identity,
                raft: Some(log.raft.status()),
                awaited: Vec::new(),
                awaits_order: false,
                recovery: log.others.recovery(),
                strangers: log.strangers(),
                is_outsider: log.is_outsider(),
                is_unwritable: log.space.is_unwritable(),
                next_seq: self.next_seq(),
                disk_full: log.space.is_full(),

                refuses_records: log.refuses_records() && log.successor_with_space().is_none(),
                values_index: log.values.written(),
                remembered_requests: log.derived.requests.table().len(),
                slow_disk: log.health.slow(),
                values_error: log.values.error().map(str::to_owned),
                unknown_values: log.values.kept().to_vec(),
            },
        }
    }

    /// Returns the configuration, with the changes of the lab.
    pub const fn config(&self) -> &ReplicaConfig {
        &self.config
    }

    /// Returns the conditions in [`Self::status`] that an operator should be alerted to.
    pub fn alarms(&self) -> Alarms {
        match &self.phase {
            ReplicaPhase::Forming(_) => Alarms::default(),
            ReplicaPhase::Running(log) => Alarms {
                slow_disk: log.health.slow().is_some(),
                disk_full: log.space.is_full(),
                damaged_entries: log.raft.faulty_count(),
                quarantined: log.raft.role() == RoleKind::Quarantined,
                unknown_values: log.values.kept().len(),
            },
        }
    }

    /// Returns the memory used by the parts that grow with the load.
    pub fn memory(&self) -> MemoryUse {
        let Some(log) = self.log() else { return MemoryUse::default() };
        let peers = log.raft.member_count().saturating_sub(1) as u64;
        MemoryUse {
            tail_bytes: log.wal.tail_bytes(),
            tail_bytes_max: self.config.wal.tail_bytes,
            inflight_bytes: log.raft.inflight_bytes(),
            inflight_bytes_max: self.config.inflight_bytes_max * peers,
            request_bytes: log.derived.requests.table().bytes(),
            request_bytes_max: self.config.request_bytes_max,
        }
    }

    /// Handles timeouts, and checks the files from time to time. Call it at [`Self::poll_timeout`].
    /// An early call does no harm.
    ///
    /// # Errors
    /// Returns [`Fatal`] if the replica must stop.
    pub fn tick(&mut self, now: Time) -> Result<(), Fatal> {
        match &mut self.phase {
            ReplicaPhase::Forming(forming) => {
                let steps = forming.on_timeout(now);
                self.go_on_forming(steps, now)
            }
            ReplicaPhase::Running(_) => {
                let (log, mut host) = self.running(now).expect("it runs");
                if now >= log.check_files_at {
                    log.check(&mut host)?;
                    self.ask_if_removed(now);
                }
                if self.raft().and_then(Raft::poll_timeout).is_some_and(|at| at <= now) {
                    self.step(now, Input::Timeout)?;
                }
                Ok(())
            }
        }
    }

    /// Handles a message from a peer. The driver must have verified the checksums of its entries.
    /// `home` is the peer address at which the sender lives, as it says itself.
    ///
    /// # Errors
    /// Returns [`Fatal`] if the replica must stop.
    pub fn receive(
        &mut self,
        now: Time,
        from: NodeId,
        home: &str,
        message: PeerMessage,
    ) -> Result<(), Fatal> {
        if self.fenced.is_some() {
            return Ok(());
        }
        // A peer that has moved is answered at its new address.
        if let Some(disk) = self.disk_to_follow(from, &message) {
            self.routing.note_caller(from, disk, home);
        }
        // The node takes over a higher version of its cluster, and ignores a program that is too
        // old.
        if let PeerMessage::Raft { cluster_id, versions, .. } = message
            && self.log().is_some_and(|log| log.cluster_id == cluster_id)
            && !self.on_versions(now, from, versions)?
        {
            return Ok(());
        }
        match (message, &mut self.phase) {
            (PeerMessage::Form { incarnation, message }, ReplicaPhase::Forming(forming)) => {
                if !forming.is_of_this_cluster(&message) {
                    let text = format!("dropped a message of {from}: it speaks of other members");
                    self.effects.push_back(Effect::warning(text));
                }
                let steps = forming.on_message(from, incarnation, message);
                self.go_on_forming(steps, now)
            }
            (PeerMessage::Form { incarnation, message }, ReplicaPhase::Running(log)) => {
                // A sender whose directory the log has taken out of the cluster is told so.
                if matches!(message, FormMessage::Ask { .. }) && log.raft.is_surely_out(incarnation)
                {
                    self.effects.extend(log.report_out(
                        self.identity.incarnation,
                        (from, incarnation),
                        home,
                    ));
                }
                // If this process was paused, it must first notice that it has heard no leader
                // since.
                self.tick(now)?;
                self.on_form_message(now, (from, incarnation, home), message)
            }
            // A node that does not belong to a running cluster takes no part in Raft. But this one
            // may be the new machine of a member, and all nodes in its configuration may be gone.
            (PeerMessage::Raft { .. }, ReplicaPhase::Forming(forming)) => {
                forming.hear_of(from);
                Ok(())
            }
            (PeerMessage::Raft { cluster_id, .. }, ReplicaPhase::Running(log))
                if cluster_id != log.cluster_id =>
            {
                let why = DropReason::OtherGeneration;
                self.effects.push_back(Effect::Event(Event::Dropped { from, why }));
                // One of the two generations may have ended. The answers of the peers will show
                // which.
                for peer in self.peers() {
                    self.say(peer, FormMessage::Ask { round: 0, begins: None, orders: false });
                }
                Ok(())
            }
            (PeerMessage::Raft { envelope, entries, is_full, .. }, ReplicaPhase::Running(log)) => {
                log.others.on_own_generation(from);
                let theirs = envelope.from_incarnation;
                if log.raft.is_surely_out(theirs) {
                    self.effects.extend(log.report_out(
                        self.identity.incarnation,
                        (from, theirs),
                        home,
                    ));
                } else if log.lives_elsewhere(from, home, &envelope) {
                    log.warn_of_stranger(now, (from, home), &mut self.effects);
                    return Ok(());
                }
                entries.iter().try_for_each(check_known).map_err(Fatal::Unsupported)?;
                if !metas_match(&envelope, &entries) {
                    if let Some(entry) = entries.iter().find(|entry| !can_be_applied(entry)) {
                        let index = entry.header.index;
                        log.rejections.note_dropped(now, from, index, &mut self.effects);
                    } else {
                        let text = format!(
                            "dropped a message of {from}: its entries are not what it says"
                        );
                        self.effects.push_back(Effect::warning(text));
                    }
                    return Ok(());
                }
                // A delayed message of an earlier term tells how the disk once was.
                if envelope.term >= log.raft.term() {
                    log.space.note_peer(from, is_full);
                }
                if let Message::Append { commit, .. } = envelope.message {
                    log.lags.note_commit(commit.0);
                }
                // The leader repeats what is ignored. Copies of corrupt entries need no space.
                if matches!(envelope.message, Message::Append { .. })
                    && !log.has_space_for(&entries)
                {
                    log.note_ignored(&entries);
                    return Ok(());
                }
                if let (Message::Head { .. }, [entry]) = (&envelope.message, &entries[..]) {
                    log.note_offered_head(entry);
                }
                let (log, mut host) = self.running(now).expect("it runs");
                let incoming = Incoming { entries, ..Incoming::default() };
                log.step_with(&mut host, Input::Receive(envelope), incoming)
            }
        }
    }

    /// Records that the connection to a peer is up. Entries are sent only to connected peers.
    pub fn link_up(&mut self, peer: NodeId) {
        self.connected.insert(peer);
    }

    /// Records that the connection to a peer was lost. Messages in flight may be lost, too.
    ///
    /// # Errors
    /// Returns [`Fatal`] if the replica must stop.
    pub fn link_lost(&mut self, now: Time, peer: NodeId) -> Result<(), Fatal> {
        self.connected.remove(peer);
        match &mut self.phase {
            ReplicaPhase::Forming(_) => Ok(()),
            ReplicaPhase::Running(log) => {
                log.peer_reads.cancel(peer);
                log.peer_versions.forget(peer);
                // Only a connected peer counts as full.
                let is_full = false;
                log.space.note_peer(peer, is_full);
                self.step(now, Input::LinkLost { peer })
            }
        }
    }

    /// Requests a read barrier, for a linearizable read. It is answered by one
    /// [`Effect::BarrierDone`].
    ///
    /// # Errors
    /// Returns [`Fatal`] if the replica must stop.
    pub fn read_barrier(&mut self, now: Time, tag: u64) -> Result<(), Fatal> {
        match self.phase {
            ReplicaPhase::Forming(_) => {
                self.effects.push_back(Effect::BarrierDone { tag, confirmed: false });
                Ok(())
            }
            ReplicaPhase::Running(_) => {
                assert!(tag < FIRST_BARRIER, "a driver counts its tags from 1");
                let input = Input::ReadBarrier { id: BarrierId(tag) };
                self.step(now, input)
            }
        }
    }

    /// Returns the lowest index that a confirmed read barrier waits for this node to apply.
    pub fn awaited_by_reads(&self) -> Option<u64> {
        self.log()?.waiters.first_barrier()
    }

    /// Transfers leadership to a node, or to the active peer with the most up-to-date log if `to`
    /// is `None`. [`Effect::TransferEnded`] reports the result.
    ///
    /// # Errors
    /// Returns [`Fatal`] if the replica must stop.
    pub fn transfer(&mut self, now: Time, to: Option<NodeId>) -> Result<(), Fatal> {
        match self.phase {
            ReplicaPhase::Forming(_) => {
                let result = Err(TransferError::NotLeader);
                self.effects.push_back(Effect::TransferEnded { result });
                Ok(())
            }
            ReplicaPhase::Running(_) => self.step(now, Input::TransferLeadership { to }),
        }
    }

    /// Applies an intervention of the lab.
    ///
    /// # Errors
    /// Returns [`Fatal`] if the replica must stop.
    pub fn interfere(&mut self, now: Time, input: LabInput) -> Result<(), Fatal> {
        let input = match input {
            LabInput::Campaign => Input::Campaign,
            LabInput::FreezeElectionTimer { frozen } => {
                self.config.election_timer_frozen = frozen;
                Input::FreezeElectionTimer { frozen }
            }
            LabInput::SetHeartbeatInterval { interval, until_stepdown } => {
                Input::SetHeartbeatInterval { interval, until_stepdown }
            }
            LabInput::SetRules { rules } => {
                self.config.rules = rules;
                Input::SetRules { rules }
            }
        };
        self.step(now, input)
    }

    /// Sets the free space below which the disk counts as full, in bytes, for the lab. It takes
    /// effect at the next check of the files.
    pub fn set_disk_reserve_bytes(&mut self, bytes: u64) {
        self.config.wal.reserve_bytes = bytes;
        if let ReplicaPhase::Running(log) = &mut self.phase {
            log.wal.set_reserve_bytes(bytes);
        }
    }

    /// Returns up to `limit` entries of the log from the index `from` on, committed or not, for
    /// people and tools.
    ///
    /// # Errors
    /// Returns an error if the log cannot be read. A corrupt entry is no error: it is returned as
    /// [`LoggedContent::Damaged`].
    pub fn logged(&self, from: u64, limit: usize) -> Result<Vec<LoggedEntry>, ReadError> {
        let mut logged = Vec::new();
        let Some(log) = self.log() else { return Ok(logged) };
        let last = log.wal.last_index();
        let mut next = from.max(log.wal.first_index());
        while next <= last && logged.len() < limit {
            let read = match log.wal.read(next, last, READ_BYTES) {
                Err(WalError::Faulty { index, .. }) => {
                    let term = log.raft.term_at(Index(index)).map_or(0, |term| term.0);
                    logged.push(LoggedEntry { index, term, content: LoggedContent::Damaged });
                    next = index + 1;
                    continue;
                }
                read => read?,
            };
            for entry in read {
                next = entry.header.index + 1;
                if logged.len() < limit {
                    let appends =
                        || self.inspect(|catalog| catalog.appends_in(&entry)).unwrap_or_default();
                    logged.push(logged_entry(&entry, appends)?);
                }
            }
        }
        Ok(logged)
    }

    /// Steps the core, if the cluster is formed.
    fn step(&mut self, now: Time, input: Input) -> Result<(), Fatal> {
        self.running(now).map_or(Ok(()), |(log, mut host)| log.step(&mut host, input))
    }

    /// Returns the log and what it borrows from this node, or `None` until the cluster is formed.
    fn running(&mut self, now: Time) -> Option<(&mut Log<D>, NodeParts<'_, D>)> {
        let Self {
            phase: ReplicaPhase::Running(log),
            config,
            disk,
            identity,
            identity_count,
            effects,
            ..
        } = self
        else {
            return None;
        };
        Some((
            log,
            NodeParts {
                now,
                config,
                disk,
                identity,
                identity_count,
                effects,
                connected: self.connected,
            },
        ))
    }

    fn log(&self) -> Option<&Log<D>> {
        match &self.phase {
            ReplicaPhase::Forming(_) => None,
            ReplicaPhase::Running(log) => Some(log),
        }
    }
}

impl<D: Disk> Log<D> {
    /// Does what is due every [`FILES_INTERVAL`]. It begins with the checks whether another program
    /// has changed the node's files, and whether the disk is full.
    fn check(&mut self, host: &mut NodeParts<'_, D>) -> Result<(), Fatal> {
        self.check_files_at = host.now.after(FILES_INTERVAL);
        self.others.forget(host.now);
        self.orders.forget_idle(host.now);
        self.derived.addresses.forget_strangers(host.now);
        self.wal.check_files(host.disk).map_err(fatal)?;
        self.check_free_space(host.disk, host.effects);
        self.values.check(host.disk, host.effects);
        // A trim that is being written must not be requested again.
        if !self.wal.is_trimming() {
            self.begin_trim()?;
        }
        self.judge_lags(host.now, host.connected);
        self.lead_full_disks(host)?;
        self.step_down_if_rejected(host)?;
        self.maintain(host)?;
        self.repair_suspect(host)
    }
}
