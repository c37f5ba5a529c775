//! What the lab does to a node and looks at.

use std::path::Path;
use std::{fs, io};

use rustix::process::{Signal, getpid, kill_process};
use tercet_client::{ApiError, Reason, v1};
use tercet_replica::Fatal;

use super::Driver;
use crate::lab::{Action, LOG_MAX, logged};

impl Driver<'_> {
    /// Carries out an action of the lab.
    pub(super) fn interfere(&mut self, action: Action) -> Result<Result<(), ApiError>, Fatal> {
        let now = self.now();
        let Some(lab) = &mut self.desk.lab else { return Ok(Ok(())) };
        match action {
            Action::Replica(input) => self.replica.interfere(now, input)?,
            Action::Gate(change) => {
                let released = lab.change_gate(change);
                self.send_all(released);
            }
            Action::SyncDelay(delay) => lab.sync_delay = delay,
            Action::DiskFull(full) => {
                let usual = self.config.disk_reserve_bytes;
                self.replica.set_disk_reserve_bytes(if full { u64::MAX } else { usual });
            }
            Action::JumpClock(by) => lab.clock_ms = lab.clock_ms.saturating_add(by),
            Action::ResetLinks(peer) => self.links.reset(peer),
            Action::Crash => {
                // Nothing may run after this point: it must be like a crash at any other moment.
                let killed = kill_process(getpid(), Signal::KILL);
                unreachable!("a process can kill itself: {killed:?}");
            }
            Action::DeleteLog => {
                // The replica is not informed: it has to notice, as if a person had deleted the
                // files.
                return Ok(delete_files(&self.config.data.join("wal")).map_err(|error| {
                    let why = format!("the files of the log cannot be deleted: {error}");
                    ApiError::new(Reason::Internal, why)
                }));
            }
        }
        Ok(Ok(()))
    }

    /// Describes the node for the lab, with the lab's events from this number on.
    pub(super) fn look(&self, events_from: u64) -> Result<v1::LookResponse, ApiError> {
        let raft = self.replica.raft();
        let last = raft.map_or(0, |raft| raft.last().index.0);
        let log = self
            .replica
            .logged(last.saturating_sub(LOG_MAX) + 1, usize::MAX)
            .map_err(|error| ApiError::new(Reason::Internal, error.to_string()))?;
        let heartbeat = raft.and_then(|raft| raft.heartbeat_override());
        let mut response = v1::LookResponse {
            status: Some(self.status()),
            members: self.members().members,
            log: log.into_iter().map(logged).collect(),
            heartbeat_ms: heartbeat.map(|by| u64::try_from(by.as_millis()).unwrap_or(u64::MAX)),
            ..v1::LookResponse::default()
        };
        if let Some(lab) = &self.desk.lab {
            lab.look(events_from, &mut response);
        }
        Ok(response)
    }
}

fn delete_files(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        fs::remove_file(entry?.path())?;
    }
    Ok(())
}
