//! A build without the feature `lab`: messages pass, nothing is recorded, and no method is added.

use std::time::{Duration, Instant};

use tercet_raft::{Event, NodeId};
use tercet_replica::{PeerMessage, Replica};
use tercet_wal::FileDisk;

use crate::config::ServerConfig;
use crate::peer::link::Links;

/// `hooks.rs` says when each method is called.
#[derive(Debug)]
pub(crate) struct Hooks;

impl Hooks {
    pub(crate) const fn new(_: &ServerConfig) -> Self {
        Self
    }

    pub(crate) fn send(&self, links: &Links, to: NodeId, message: PeerMessage) {
        links.send(to, &message);
    }

    pub(crate) const fn due(&self, _: &Replica<FileDisk>) -> Option<Instant> {
        None
    }

    pub(crate) const fn clock_shift_ms(&self) -> i64 {
        0
    }

    pub(crate) const fn sync_delay(&self) -> Duration {
        Duration::ZERO
    }

    pub(crate) const fn is_cut(&self, _: NodeId) -> bool {
        false
    }

    pub(crate) const fn faults(&self, _: &Replica<FileDisk>) -> (Vec<String>, Vec<String>) {
        (Vec::new(), Vec::new())
    }

    pub(crate) const fn send_delayed(&self, _: &Links) {}
    pub(crate) const fn on_open(&self, _: &ServerConfig, _: &Replica<FileDisk>) {}
    pub(crate) const fn on_stop(&self, _: u64) {}
    pub(crate) const fn on_message(&self, _: NodeId, _: &PeerMessage) {}
    pub(crate) const fn on_event(&self, _: &Replica<FileDisk>, _: &Event) {}
    pub(crate) const fn on_link_up(&self, _: NodeId) {}
    pub(crate) const fn on_link_down(&self, _: NodeId, _: bool, _: &str) {}
    pub(crate) const fn on_notice(&self, _: u64, _: &str, _: &str) {}
    pub(crate) fn on_loss(&self, _: String, _: &str) {}
    pub(crate) const fn on_applied(&self, _: &Replica<FileDisk>) {}
}
