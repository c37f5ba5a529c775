//! The signals that end a worker. After the first it finishes its job, and the second kills that.

use std::io;

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use crate::dev::ignores_hangup;

/// The number of signals so far.
#[derive(Debug)]
pub(super) struct Signals(watch::Receiver<u32>);

impl Signals {
    pub(super) fn listen() -> io::Result<Self> {
        let count = watch::Sender::new(0);
        on_each(SignalKind::interrupt(), count.clone(), |count| count + 1)?;
        on_each(SignalKind::terminate(), count.clone(), |count| count + 1)?;
        if ignores_hangup() != Some(true) {
            // A closed terminal may send it twice: through the shell, and through the kernel.
            on_each(SignalKind::hangup(), count.clone(), |count| count.max(1))?;
        }
        Ok(Self(count.subscribe()))
    }

    pub(super) fn has_first(&self) -> bool {
        *self.0.borrow() > 0
    }

    pub(super) async fn first(&self) {
        let _ = self.0.clone().wait_for(|count| *count >= 1).await;
    }

    pub(super) async fn second(&self) {
        let _ = self.0.clone().wait_for(|count| *count >= 2).await;
    }
}

fn on_each(kind: SignalKind, count: watch::Sender<u32>, next: fn(u32) -> u32) -> io::Result<()> {
    let mut arrivals = signal(kind)?;
    tokio::spawn(async move {
        while arrivals.recv().await.is_some() {
            count.send_modify(|count| *count = next(*count));
        }
    });
    Ok(())
}
