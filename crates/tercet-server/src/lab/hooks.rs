//! The points at which the driver lets the lab observe a node or interfere with it.
//!
//! The lab has two optional parts. `faults` holds, delays or drops messages in its *gate*, and
//! keeps events for scripts. `classic` prints what happens in the wording of a Raft lab class.

use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, io};

use rustix::process::{Signal, getpid, kill_process};
use tercet_client::{ApiError, Reason, v1};
use tercet_raft::{Event, NodeId, Time};
use tercet_replica::{Fatal, IdentityState, PeerMessage, Replica};
use tercet_wal::FileDisk;

use super::classic::{self, ClassicPrinter, ENTRIES_MAX};
use super::faults::{Faults, LOG_MAX, LabAction, logged};
use crate::config::ServerConfig;
use crate::peer::link::Links;

/// The lab's state in a node. It outlives the driver, so faults last when the node loses its log.
#[derive(Debug)]
pub(crate) struct Hooks {
    node: NodeId,
    /// `None` without `--lab`.
    faults: Option<Faults>,
    /// `None` unless the configuration asks for the classic wording.
    classic: Option<ClassicPrinter>,
}

impl Hooks {
    pub(crate) fn new(config: &ServerConfig) -> Self {
        let node = NodeId::new(config.node).expect("the config was checked");
        Self { node, faults: config.lab.as_ref().map(Faults::new), classic: None }
    }

    /// Sends a message to a peer, unless the gate holds, delays or drops it.
    pub(crate) fn send(&mut self, links: &Links, to: NodeId, message: PeerMessage) {
        if let Some(classic) = &mut self.classic {
            classic.sent(self.node, to, &message);
        }
        match &mut self.faults {
            None => send_all(links, [(to, message)]),
            Some(faults) => send_all(links, faults.send(to, message)),
        }
    }

    /// Sends the messages whose delay is over.
    pub(crate) fn send_delayed(&mut self, links: &Links) {
        if let Some(faults) = &mut self.faults {
            send_all(links, faults.take_due());
        }
    }

    /// Returns when there is a delayed message to send, or a record to print.
    pub(crate) fn due(&self, replica: &Replica<FileDisk>) -> Option<Instant> {
        let print = match &self.classic {
            Some(classic) if !replica.compares_values() => classic.due(applied(replica)),
            Some(_) | None => None,
        };
        self.faults.as_ref().and_then(Faults::due).into_iter().chain(print).min()
    }

    pub(crate) fn clock_shift_ms(&self) -> i64 {
        self.faults.as_ref().map_or(0, |faults| faults.clock_ms)
    }

    pub(crate) fn sync_delay(&self) -> Duration {
        self.faults.as_ref().map_or(Duration::ZERO, |faults| faults.sync_delay)
    }

    pub(crate) fn is_cut(&self, peer: NodeId) -> bool {
        self.faults.as_ref().is_some_and(|faults| faults.is_cut(peer))
    }

    /// Describes the faults that are active, and returns the lines that end them.
    pub(crate) fn faults(&self, replica: &Replica<FileDisk>) -> (Vec<String>, Vec<String>) {
        let heartbeat = replica.raft().and_then(|raft| raft.heartbeat_override());
        let active = self.faults.as_ref().map(|faults| faults.describe(self.node, heartbeat));
        let active = active.unwrap_or_default();
        (active.faults, active.remedies)
    }

    /// The data directory was opened: at the start, or after the node lost its state.
    pub(crate) fn on_open(&mut self, config: &ServerConfig, replica: &Replica<FileDisk>) {
        self.classic = config.classic.clone().map(ClassicPrinter::new);
        let last = replica.raft().map(|raft| raft.last());
        if let Some((classic, last)) = self.classic.as_mut().zip(last) {
            // A leader may remove entries that an earlier process has appended.
            let from = last.index.0.saturating_sub(ENTRIES_MAX as u64) + 1;
            classic.values.keep(&replica.logged(from, ENTRIES_MAX).unwrap_or_default());
        }
        // After a recovery, the node with the log has no core until the others have answered.
        let identity = replica.identity();
        let recovered =
            (identity.state == IdentityState::Survivor).then(|| identity.generation.floor());
        self.say(term(replica), "log_loaded", classic::loaded(self.node, last.or(recovered)));
    }

    /// A planned stop is complete.
    pub(crate) fn on_stop(&mut self, term: u64) {
        self.say(term, "shut_down", format!("node{} shut down cleanly.", self.node.slot()));
    }

    pub(crate) fn on_message(&mut self, from: NodeId, message: &PeerMessage) {
        if let Some(classic) = &mut self.classic {
            classic.received(self.node, from, message);
        }
    }

    pub(crate) fn on_event(&mut self, replica: &Replica<FileDisk>, event: &Event) {
        // The replica handles a log that cannot be read when it needs the entries itself.
        let read = |from, count| replica.logged(from, count).unwrap_or_default();
        let printed =
            self.classic.as_mut().and_then(|classic| classic.event(self.node, event, read));
        if let Some(faults) = &mut self.faults {
            let fields = event.fields(self.node);
            let classic = printed.or_else(|| event.classic(self.node));
            faults.note(term(replica), event.kind(), fields, event.to_string(), classic);
        }
    }

    /// All links that this node dials to a peer are up.
    pub(crate) fn on_link_up(&mut self, peer: NodeId) {
        if let Some(classic) = &mut self.classic
            && let Some(line) = classic.outages.up(self.node, peer)
        {
            classic.say(line);
        }
    }

    /// A link to a peer has ended (`was_up`), or cannot be opened.
    pub(crate) fn on_link_down(&mut self, peer: NodeId, was_up: bool, why: &str) {
        if let Some(classic) = &mut self.classic
            && let Some(line) = classic.outages.down(self.node, peer, was_up, why)
        {
            classic.say(line);
        }
    }

    pub(crate) fn on_notice(&mut self, term: u64, kind: &str, text: &str) {
        self.note(term, kind, text, None);
    }

    /// The node has explained a loss of files. `scenario` shows what a class expects of that loss.
    pub(crate) fn on_loss(&mut self, text: String, scenario: &str) {
        if let Some(classic) = &mut self.classic {
            classic.say(text);
        } else if self.faults.is_some() {
            tracing::info!("for the item of the lab sheet, run: tercet lab play {scenario}");
        }
    }

    /// Prints newly applied records. Those that `values.log` had before the start are left out.
    pub(crate) fn on_applied(&mut self, replica: &Replica<FileDisk>) {
        let Some(classic) = &mut self.classic else { return };
        // Until `values.log` is compared with the log, it is unknown which records it had.
        if replica.compares_values() {
            return;
        }
        classic.skip(replica.values_before_start());
        let next = classic.next();
        let count =
            usize::try_from((applied(replica) + 1).saturating_sub(next)).unwrap_or(usize::MAX);
        if count == 0 {
            return;
        }
        match replica.logged(next, count.min(ENTRIES_MAX)) {
            Ok(entries) => {
                for line in classic.applied(self.node, &entries) {
                    self.note(term(replica), "applied", &line, Some(line.clone()));
                }
            }
            // The log cannot be read. Only the printing ends here; the replica handles the failure
            // when it needs the entries itself.
            Err(_) => self.classic = None,
        }
    }

    /// Reports something in the classic wording that is no event of the core.
    fn say(&mut self, term: u64, kind: &str, sentence: String) {
        self.note(term, kind, &sentence, Some(sentence.clone()));
        if let Some(classic) = &mut self.classic {
            classic.say(sentence);
        }
    }

    fn note(&mut self, term: u64, kind: &str, text: &str, classic: Option<String>) {
        if let Some(faults) = &mut self.faults {
            faults.note(term, kind, Vec::new(), text.to_owned(), classic);
        }
    }

    /// Carries out an action of the lab.
    pub(crate) fn interfere(
        &mut self,
        action: LabAction,
        now: Time,
        config: &ServerConfig,
        replica: &mut Replica<FileDisk>,
        links: &Links,
    ) -> Result<Result<(), ApiError>, Fatal> {
        let Some(faults) = &mut self.faults else { return Ok(Ok(())) };
        match action {
            LabAction::Replica(input) => {
                faults.note_input(input);
                replica.interfere(now, input)?;
            }
            LabAction::Gate(change) => send_all(links, faults.change_gate(change)),
            LabAction::SyncDelay(delay) => faults.sync_delay = delay,
            LabAction::DiskFull(full) => {
                let usual = config.disk_reserve_bytes;
                faults.is_disk_full = full;
                replica.set_disk_reserve_bytes(if full { u64::MAX } else { usual });
            }
            LabAction::JumpClock(by) => faults.clock_ms = faults.clock_ms.saturating_add(by),
            LabAction::ResetLinks(peer) => links.reset(peer),
            LabAction::Crash => {
                // Nothing may run after this point: it must be like a crash at any other moment.
                let killed = kill_process(getpid(), Signal::KILL);
                unreachable!("a process can kill itself: {killed:?}");
            }
            LabAction::DeleteLog => {
                // The replica is not informed: it has to notice, as if a person had deleted the
                // files.
                return Ok(delete_files(&config.data.join("wal")).map_err(|error| {
                    let why = format!("the files of the log cannot be deleted: {error}");
                    ApiError::new(Reason::Internal, why)
                }));
            }
        }
        Ok(Ok(()))
    }

    /// Describes the node for the lab, with the lab's events from this number on.
    pub(crate) fn look(
        &self,
        events_from: u64,
        replica: &Replica<FileDisk>,
        status: v1::StatusResponse,
        members: Vec<v1::Member>,
    ) -> Result<v1::LookResponse, ApiError> {
        let raft = replica.raft();
        let last = raft.map_or(0, |raft| raft.last().index.0);
        let log = replica
            .logged(last.saturating_sub(LOG_MAX) + 1, usize::MAX)
            .map_err(|error| ApiError::new(Reason::Internal, error.to_string()))?;
        let heartbeat = raft.and_then(|raft| raft.heartbeat_override());
        let mut response = v1::LookResponse {
            status: Some(status),
            members,
            log: log.into_iter().map(logged).collect(),
            heartbeat_ms: heartbeat.map(|by| u64::try_from(by.as_millis()).unwrap_or(u64::MAX)),
            ..v1::LookResponse::default()
        };
        if let Some(faults) = &self.faults {
            faults.look(events_from, &mut response);
        }
        Ok(response)
    }
}

fn send_all(links: &Links, messages: impl IntoIterator<Item = (NodeId, PeerMessage)>) {
    for (to, message) in messages {
        links.send(to, &message);
    }
}

fn term(replica: &Replica<FileDisk>) -> u64 {
    replica.raft().map_or(0, |raft| raft.term().0)
}

/// Returns the last index that is applied.
fn applied(replica: &Replica<FileDisk>) -> u64 {
    replica.raft().map_or(0, |raft| raft.commit().min(raft.durable()).0)
}

fn delete_files(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        fs::remove_file(entry?.path())?;
    }
    Ok(())
}
