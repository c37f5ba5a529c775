//! Turns the replica's refusals into errors for clients. Each says why, and what to do next.
//!
//! `submit_error` has the mapping. The first part of the file words the advice for full disks,
//! which depends on whether a deletion would free space.

use std::path::Path;

use tercet_client::{ApiError, Outcome, Reason};
use tercet_raft::{NodeId, Profile, RoleKind, TransferError};
use tercet_replica::{MemberError, SubmitError};
use tercet_streams::CleaningStatus;

use super::Driver;
use super::open::replica_config;
use super::rooms::describe_outrun;
use crate::command::stream_error;

/// The remedy for full disks.
const MAKE_SPACE: &str = "Delete old records (tercet trim), or make space there";

/// Returns the end of the advice for a full disk with streams.
fn or_delete(cleaning: &CleaningStatus) -> String {
    if cleaning.live_bytes < cleaning.remedy_bytes {
        return ". The streams hold so little that a deletion may not be enough".to_owned();
    }
    // Small records count for more in the sizes of their streams than they free on the disk.
    let mib = cleaning.remedy_bytes.div_ceil(1 << 20);
    let counted = cleaning.remedy_counted_bytes.div_ceil(1 << 20);
    let are_about_equal = counted <= mib + 1 + mib / 8;
    let amount = if are_about_equal {
        format!("{counted} MiB of records")
    } else {
        format!("{mib} MiB of large records, or {counted} MiB of small ones")
    };
    format!(
        ", or, if the cluster refuses records, delete at least {amount} (tercet streams, then tercet trim \
         --stream or tercet stream delete)"
    )
}

/// Returns the size of the files in a directory, as far as they can be read.
fn bytes_in(directory: &Path) -> u64 {
    let Ok(files) = std::fs::read_dir(directory) else { return 0 };
    files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len())).sum()
}

/// Returns an error that tells the client after how many milliseconds to try again.
fn retry_after(ms: u64, reason: Reason, why: impl Into<String>) -> ApiError {
    let mut error = ApiError::new(reason, why);
    error.retry_after_ms = Some(ms);
    error
}

impl Driver<'_> {
    /// Returns the remedies for full disks.
    pub(super) fn space_advice(&self) -> String {
        let advice = self.deletion_advice();
        if !self.replica.alarms().disk_full {
            return advice;
        }
        let lost_mib = bytes_in(&self.config.data.join("lost")) >> 20;
        match lost_mib {
            0 => advice,
            mib => format!(
                "{advice}. In the directory of {}, lost/ has {mib} MiB from before the node lost its state: \
                 no node reads them, so move them to another disk",
                self.local.node
            ),
        }
    }

    /// Says how much to delete. With streams, a small deletion may free nothing.
    fn deletion_advice(&self) -> String {
        let cleaning = self.replica.cleaning();
        let reserve = cleaning.reserve_bytes;
        let disk_reserve = self.config.disk_reserve_bytes;
        let free = self.replica.free_bytes();
        // Cleaning frees a segment by copying its live records. It leaves a quarter of the disk's
        // reserve untouched, and needs a small segment of 1 MiB for the copies.
        let cannot_copy = free.is_some_and(|free| free < disk_reserve / 4 + (1 << 20));
        if self.replica.cannot_trim() || reserve > 0 && cannot_copy {
            return format!(
                "Deletions may free nothing, because a trim needs space first: free {} MiB there by hand",
                (reserve + disk_reserve).div_ceil(1 << 20).max(1)
            );
        }
        if reserve == 0 {
            return MAKE_SPACE.to_owned();
        }
        if self.replica.needs_exhausted_follower() {
            return "Deletions may fail or free nothing, because a majority must first store the whole log: make \
                    space there, or start any node that is down".to_owned();
        }
        // A node that is behind does not know what the streams hold.
        let or = if self.catching_up().is_some() { String::new() } else { or_delete(&cleaning) };
        let mib = reserve.div_ceil(1 << 20);
        format!("Cleaning needs {mib} MiB free above storage.disk_reserve: make space there{or}")
    }

    /// Says which disks are full, as far as this node knows.
    pub(super) fn full_disks(&self) -> String {
        let mut full = self.replica.full_peers();
        if self.replica.alarms().disk_full {
            full.insert(self.local.node);
        }
        let names: Vec<String> = full.iter().map(|node| node.to_string()).collect();
        format!("the disk is full on {}", names.join(", "))
    }

    /// Returns an error for reads if they would wait until somebody appends a record, or `None`.
    ///
    /// A new leader can confirm reads only after it has committed an entry of its own term (thesis
    /// §6.4). In the Raft of the paper, only a client's record is such an entry.
    pub(super) fn needs_a_record(&self) -> Option<ApiError> {
        let raft = self.replica.raft()?;
        if raft.last().term >= raft.term() || replica_config(self.config).profile != Profile::Paper
        {
            return None;
        }
        let why = format!(
            "submit a value first: {} leads term {}, but has committed nothing in it yet",
            raft.leader()?,
            raft.term()
        );
        Some(ApiError::new(Reason::Invalid, why))
    }

    /// Returns the error for a request that needs a leader while this node knows none.
    pub(super) fn no_leader(&self) -> ApiError {
        if let Some(why) = self.replica.fenced() {
            return ApiError::new(Reason::Quarantined, why);
        }
        let why = match self.replica.raft() {
            None => {
                let mut why = super::view::unformed(&self.replica.status());
                for (peer, link) in self.peers.iter().filter(|(_, link)| !link.error.is_empty()) {
                    why.push_str(&format!("; {peer}: {}", link.error));
                }
                // Not `tercet form`: a client cannot know whether only the disks are missing.
                why.push_str("; `tercet explain` says what to do");
                return ApiError::new(Reason::NoLeader, why);
            }
            Some(raft) if raft.role() == RoleKind::Quarantined => {
                return ApiError::new(
                    Reason::Quarantined,
                    "this node has lost its state and is not readmitted yet: ask another",
                );
            }
            Some(_) => "no leader is known",
        };
        ApiError::new(Reason::NoLeader, why)
    }

    /// Returns the error for a submit that the replica has refused.
    pub(super) fn submit_error(&self, error: SubmitError) -> ApiError {
        match error {
            SubmitError::NotLeader | SubmitError::Transferring => match self.leader() {
                Some(leader) if leader != self.local.node => ApiError::new(
                    Reason::NotLeader,
                    format!("the leader is node {}", leader.slot()),
                )
                .with_leader(self.leader_address()),
                _ => self.no_leader(),
            },
            SubmitError::Quarantined => self.no_leader(),
            SubmitError::Overloaded => {
                retry_after(50, Reason::Overloaded, "too much is uncommitted: try again later")
            }
            SubmitError::DiskFull => retry_after(
                1000,
                Reason::DiskFull,
                format!("{}. {}", self.full_disks(), self.space_advice()),
            ),
            SubmitError::Outrun(stream) => {
                retry_after(250, Reason::Overloaded, describe_outrun(&stream))
            }
            SubmitError::Repairing | SubmitError::CatchingUp
                if let Some(error) = self.unrepairable_error() =>
            {
                error
            }
            SubmitError::Repairing => {
                let why = "a part of the leader's log is damaged and being fetched from the others: \
                           try again later";
                retry_after(20, Reason::Overloaded, why)
            }
            SubmitError::Conflict { next_seq } => {
                let why = format!("the next sequence number is {next_seq}");
                let mut error = ApiError::new(Reason::Conflict, why);
                error.next_seq = Some(next_seq);
                error
            }
            SubmitError::TooManyRequests => {
                let why = "the keys and sessions of the last ten minutes fill the memory that is meant \
                           for them, or this client's share of it: try again later, or raise \
                           limits.keys on all nodes";
                retry_after(1000, Reason::Overloaded, why)
            }
            SubmitError::Revoked => crate::security::revoked(None),
            SubmitError::KeyReused => ApiError::new(
                Reason::KeyReused,
                "this key was used before with other records: take a new one",
            ),
            SubmitError::Deleted(error) => {
                // Readers may have seen the records, and those for other streams are still there.
                let mut answer = stream_error(&error).with_outcome(Outcome::Unknown);
                answer.message = format!(
                    "stream {}: it was deleted with the records that an earlier request with this key \
                     had appended: to append them again, take a new key",
                    error.stream
                );
                answer
            }
            SubmitError::KeyExpired => ApiError::new(
                Reason::KeyExpired,
                "the session was not used for ten minutes, or this request of it was answered: read \
                 whether it was appended, and open another session",
            ),
            SubmitError::Stream(error) => stream_error(&error),
            SubmitError::NoReserve { bytes } => {
                let why = format!(
                    "streams need {} MiB of free space above storage.disk_reserve on the leader, to \
                     clean the log. {MAKE_SPACE}, or lower storage.segment",
                    bytes.div_ceil(1 << 20)
                );
                retry_after(1000, Reason::DiskFull, why)
            }
            // Released clients know this reason, and retry.
            SubmitError::CatchingUp => {
                ApiError::new(Reason::NoLeader, "the leader is still reading its log")
            }
            SubmitError::Fenced => ApiError::new(
                Reason::NotLeader,
                "an earlier request was refused, or the term has changed: send this one again",
            ),
            SubmitError::Member(error) => member_error(error),
            SubmitError::LeadershipLost => ApiError::new(
                Reason::LeadershipLost,
                "leadership was lost with the request in flight: try again with the same id",
            ),
        }
    }

    /// Returns the answer to a transfer of leadership: the slot of the new leader, or the error.
    pub(super) fn transferred(
        &self,
        result: Result<NodeId, TransferError>,
    ) -> Result<u8, ApiError> {
        result.map(NodeId::slot).map_err(|error| match error {
            TransferError::NotLeader => self.submit_error(SubmitError::NotLeader),
            TransferError::BadTarget => ApiError::new(
                Reason::Invalid,
                "no such node can take over: it must be another voter, and not quarantined",
            ),
            TransferError::TimedOut => {
                let what = "the target did not take over in time, and may still do so";
                let hint = if self.replica.full_peers().is_empty() {
                    "see tercet status".to_owned()
                } else {
                    format!("{}; see tercet explain", self.full_disks())
                };
                ApiError::new(Reason::Deadline, format!("{what}: {hint}"))
            }
            TransferError::Busy => {
                ApiError::new(Reason::Overloaded, "another transfer is in progress")
            }
        })
    }
}

/// Returns the error for a member that was not changed. The sentence names the next step.
fn member_error(error: MemberError) -> ApiError {
    let (reason, why) = match error {
        MemberError::SlotTaken => (
            Reason::SlotTaken,
            "another member has this slot (tercet members): take a free one, or put a new machine in \
             its place (tercet member replace)"
                .to_owned(),
        ),
        MemberError::SlotAwaited => (
            Reason::SlotTaken,
            "this slot was added with another address, and awaits its machine (tercet members): take a \
             free one, or correct the address (tercet member move)".to_owned(),
        ),
        MemberError::SameMachine => (
            Reason::StillAlive,
            "the machine of this node runs at that address, so nothing would change. Give the address \
             of the new machine; or, for a new disk, stop the node and start it with an empty directory".to_owned(),
        ),
        MemberError::AddressTaken { by } => {
            (Reason::AddressTaken, format!("{by} lives at this address: give the other one"))
        }
        MemberError::TooMany => (
            Reason::TooMany,
            "a cluster has at most 7 voters and 15 members: remove one first".to_owned(),
        ),
        MemberError::StillAlive => (
            Reason::StillAlive,
            "the leader hears this node. If a new machine is to take its place all the same, say --yes \
             (over HTTP: alive=true)"
                .to_owned(),
        ),
        MemberError::NotAMember => {
            (Reason::NotAMember, "there is no such member: see tercet members".to_owned())
        }
        MemberError::LastVoter => {
            (Reason::LastVoter, "no other member votes: add one first".to_owned())
        }
        MemberError::ChangePending => (
            Reason::ChangePending,
            "another change of the members is pending: try again".to_owned(),
        ),
        MemberError::Unconfirmed => (
            Reason::ChangePending,
            "the leader is asking the voters whether they are there: try again".to_owned(),
        ),
        MemberError::NoQuorumAfter { missing } => {
            let missing: Vec<String> = missing.iter().map(|node| node.to_string()).collect();
            let missing = missing.join(", ");
            let why = format!(
                "after this change, too few of the voters would be there: start {missing} first, or \
                 replace it"
            );
            (Reason::NoQuorumAfter, why)
        }
    };
    ApiError::new(reason, why)
}
