//! The driver's wait between two turns: one `select!` over all that can give it work.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Instant;

use tokio::sync::{Notify, mpsc, watch};
use tokio::time::Sleep;

use super::{Driver, DriverInput};
use crate::command::DriverCommand;
use crate::peer::link::Mailbox;

/// What has ended a wait.
#[allow(clippy::large_enum_variant, reason = "a box would cost an allocation for each input")]
pub(super) enum Wakeup {
    /// An input has arrived, or a write of the log or a read for a follower has ended. More inputs
    /// tend to follow, so busy polling pays.
    Arrival(Option<DriverInput>),
    /// The timer or some background work has ended. That does not mean that inputs will follow.
    Background,
    /// The node must stop.
    Stop,
    /// Nothing is ready, and the driver did not want to sleep.
    Nothing,
}

/// All that wakes the driver, apart from the channels of its inputs.
pub(super) struct WakeupSources {
    timer: Pin<Box<Sleep>>,
    stop: watch::Receiver<bool>,
    sync_ended: Arc<Notify>,
    job_ended: Arc<Notify>,
    read_ended: Arc<Notify>,
    records_ended: Arc<Notify>,
    decoding_ended: Arc<Notify>,
}

impl WakeupSources {
    pub(super) fn of(driver: &Driver<'_>) -> Self {
        Self {
            timer: Box::pin(tokio::time::sleep_until(Instant::now().into())),
            stop: driver.desk.stop.clone(),
            sync_ended: driver.syncer.ended(),
            job_ended: driver.jobs.ended(),
            read_ended: driver.reader.ended(),
            records_ended: driver.record_readers.ended(),
            decoding_ended: driver.decoders.ended(),
        }
    }

    /// Lets the next wait end at `due`, or earlier.
    ///
    /// A running timer is never postponed. A reset costs more than waking up once for nothing, and
    /// most deadlines are postponed again and again.
    pub(super) fn wake_by(&mut self, due: Instant) {
        let due = due.into();
        if due < self.timer.deadline() || self.timer.is_elapsed() {
            self.timer.as_mut().reset(due);
        }
    }

    /// Returns the first source that is ready, peers before clients. If none is, it sleeps, unless
    /// the driver `is_polling`.
    pub(super) async fn wait(
        &mut self,
        mailbox: &mut Mailbox,
        commands: &mut mpsc::UnboundedReceiver<DriverCommand>,
        is_stopping: bool,
        is_polling: bool,
    ) -> Wakeup {
        let arrival = |input| Wakeup::Arrival(Some(input));
        tokio::select! {
            biased;
            Some(message) = mailbox.control.recv() => arrival(DriverInput::Peer(message)),
            Some(event) = mailbox.events.recv() => arrival(DriverInput::Link(event)),
            Some(message) = mailbox.bulk.recv() => arrival(DriverInput::Peer(message)),
            Some(command) = commands.recv() => arrival(DriverInput::Client(command)),
            () = self.sync_ended.notified() => Wakeup::Arrival(None),
            () = self.job_ended.notified() => Wakeup::Background,
            () = self.read_ended.notified() => Wakeup::Arrival(None),
            () = self.records_ended.notified() => Wakeup::Background,
            () = self.decoding_ended.notified() => Wakeup::Background,
            () = &mut self.timer => Wakeup::Background,
            changed = self.stop.changed(), if !is_stopping => {
                let must_stop = changed.is_err() || *self.stop.borrow();
                if must_stop { Wakeup::Stop } else { Wakeup::Arrival(None) }
            }
            () = std::future::ready(()), if is_polling => Wakeup::Nothing,
        }
    }
}
