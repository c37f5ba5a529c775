//! Leadership transfer (thesis §3.10): a leader takes no more proposals, sends the target its whole
//! log, and then asks it to campaign.

use crate::event::Event;
use crate::io::{Output, TransferError};
use crate::message::Message;
use crate::progress::Progress;
use crate::raft::Raft;
use crate::types::{NodeId, Time};

/// A leadership transfer in progress. `asked` means that the target was asked to campaign.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Transfer {
    pub(crate) to: NodeId,
    pub(crate) until: Time,
    pub(crate) asked: bool,
}

impl Raft {
    /// Begins to transfer leadership to `to`, or else to the active peer that has most of the log.
    pub(crate) fn lead_transfer(&mut self, to: Option<NodeId>) {
        let (now, me) = (self.now, self.config.node);
        // The target must write to its disk to win, so it gets the longest timeout for that.
        let until = now.after(self.write_timeouts().1);
        // A peer is active if it has replied within this time.
        let active_since = self.timeout();
        if to == Some(me) {
            self.outputs.push_back(Output::TransferEnded { result: Ok(me) });
            return;
        }
        let voters = self.table().voters();
        let Some(leader) = self.leading() else { return };
        let best = || {
            let fit = |(node, peer): &(&NodeId, &Progress)| {
                let active = peer.active_at.is_some_and(|at| now.since(at) <= active_since);
                !peer.quarantined && active && voters.contains(**node)
            };
            let peers = leader.peers.iter().filter(fit);
            peers.max_by_key(|(_, peer)| peer.matched).map(|(node, _)| *node)
        };
        let target = to.or_else(best);
        let result = match target {
            _ if leader.transfer.is_some() => Err(TransferError::Busy),
            Some(to)
                if voters.contains(to)
                    && leader.peers.get(&to).is_some_and(|peer| !peer.quarantined) =>
            {
                Ok(to)
            }
            Some(_) | None => Err(TransferError::BadTarget),
        };
        match result {
            Ok(to) => {
                leader.transfer = Some(Transfer { to, until, asked: false });
                self.event(Event::TransferBegun { to });
                self.send_entries(to);
                self.maybe_hand_over();
            }
            Err(error) => self.outputs.push_back(Output::TransferEnded { result: Err(error) }),
        }
    }

    /// Asks the target of a transfer to campaign, once it has the whole log.
    pub(super) fn maybe_hand_over(&mut self) {
        let last = self.log.last().index;
        let Some(leader) = self.leading() else { return };
        let Some(transfer) = &mut leader.transfer else {
            return;
        };
        let is_level = leader.peers.get(&transfer.to).is_some_and(|peer| peer.matched == last);
        if is_level && !transfer.asked {
            transfer.asked = true;
            let to = transfer.to;
            self.send(to, Message::TimeoutNow);
        }
    }

    /// Gives up a transfer that has timed out.
    pub(super) fn expire_transfer(&mut self) {
        let now = self.now;
        let Some(leader) = self.leading() else { return };
        if let Some(transfer) = leader.transfer.filter(|transfer| transfer.until <= now) {
            leader.transfer = None;
            self.event(Event::TransferGivenUp { to: transfer.to });
            self.outputs.push_back(Output::TransferEnded { result: Err(TransferError::TimedOut) });
        }
    }
}
