//! `tercet read` and `tercet tail` with a stream's name, a time or a consumer.
//!
//! A consumer's position is stored after the records before it have left the process. So a crash or a
//! closed pipe repeats records, and skips none.

use tercet_client::{
    ApiError, Client, Outcome, Position, ReadOptions, Reader, Reason, Start, StreamHandle,
};

use super::client::{Format, Waiting, progress_of_read};
use crate::output::{self, Failure, change_failure, read_failure};

/// The records to print.
pub(super) struct Selection {
    /// The name of the stream, if the user gave one. Only then does JSON show more than the value.
    pub(super) stream: Option<String>,
    /// The consumer, whose position goes before `start`.
    pub(super) consumer: Option<String>,
    pub(super) start: Start,
    pub(super) limit: Option<u64>,
    pub(super) follow: bool,
    pub(super) local: bool,
}

/// Prints records, and returns the exit code.
pub(super) async fn print(client: &Client, what: Selection, format: Format) -> anyhow::Result<u8> {
    let mut stream = client.stream(what.stream.as_deref().unwrap_or_default());
    let (mut start, mut consumer) = (what.start, None);
    if let Some(name) = what.consumer {
        let info = stream.info().await.map_err(|error| read_failure(&error))?;
        let stored = info.position(&name);
        (stream, start) = (stream.with_id(info.id), stored.map_or(Start::First, Start::Seq));
        let stream = stream.clone();
        consumer = Some(Consumer { stream, name, stored, printed: stored, is_in_doubt: false });
    }
    let mut options = ReadOptions::default();
    (options.limit, options.follow, options.local) = (what.limit, what.follow, what.local);
    let reader = stream.read_with(start, options).await;
    let reader = reader.map_err(|error| reader_failure(&error, consumer.as_ref()))?;
    let waiting = what.follow.then(Waiting::default);
    let mut printer =
        Printer { reader, consumer, format, is_named: what.stream.is_some(), waiting };
    if !what.follow {
        return printer.run().await.map(|()| 0);
    }
    tokio::select! {
        failed = printer.run() => failed?,
        _ = tokio::signal::ctrl_c() => {}
    }
    if let Some(consumer) = &mut printer.consumer {
        consumer.store().await.map_err(|error| consumer.store_failure(&error))?;
    }
    Ok(0)
}

struct Printer {
    reader: Reader,
    consumer: Option<Consumer>,
    format: Format,
    is_named: bool,
    /// A follower waits for a cluster without a leader, and other readers fail.
    waiting: Option<Waiting>,
}

impl Printer {
    async fn run(&mut self) -> anyhow::Result<()> {
        let first = self.reader.position();
        let length = self.reader.end().saturating_sub(first);
        let bar = progress_of_read(Some(length).filter(|_| self.waiting.is_none()));
        loop {
            let page = match self.reader.next_page().await {
                Ok(Some(page)) => page,
                Ok(None) => return Ok(()),
                Err(error) if self.waits_after(&error)? => continue,
                Err(error) => {
                    let ended = format!("ended before record {}", self.reader.position());
                    return Err(reader_failure(&error, self.consumer.as_ref()).context(ended));
                }
            };
            if let Some(waiting) = &mut self.waiting {
                waiting.end();
            }
            let mut lines = Vec::new();
            self.format.add_stream_page(&page, self.is_named, &mut lines);
            self.format.print(&lines)?;
            bar.set_position(self.reader.position() - first);
            self.store_position().await?;
        }
    }

    async fn store_position(&mut self) -> anyhow::Result<()> {
        // Without this, a power cut could keep the position and lose the lines.
        if self.consumer.is_some() && output::goes_to_a_file() {
            output::sync()?;
        }
        while let Some(consumer) = &mut self.consumer {
            consumer.printed = Some(self.reader.position());
            let Err(error) = consumer.store().await else { break };
            let failure = consumer.store_failure(&error);
            if !self.waits_after(&error)? {
                return Err(failure);
            }
        }
        Ok(())
    }

    /// Returns whether to try again after this error.
    fn waits_after(&mut self, error: &ApiError) -> anyhow::Result<bool> {
        let Some(waiting) = &mut self.waiting else { return Ok(false) };
        let stream = self.reader.stream();
        let start = match &self.consumer {
            Some(consumer) => format!("--consumer {}", consumer.name),
            None => format!("--from {}", self.reader.position()),
        };
        waiting.after(error, stream.client(), &format!("--stream {} {start}", stream.name()))
    }
}

struct Consumer {
    stream: StreamHandle,
    name: String,
    /// The position that the cluster has, as far as this process knows.
    stored: Option<u64>,
    /// The position after the records that were written out.
    printed: Option<u64>,
    /// Whether a request to store `printed` may have taken effect without an answer.
    is_in_doubt: bool,
}

impl Consumer {
    /// Stores `printed`, unless another process has moved the position.
    async fn store(&mut self) -> Result<(), ApiError> {
        let Some(printed) = self.printed.filter(|_| self.printed != self.stored) else {
            return Ok(());
        };
        // The call may be cancelled with its request in flight.
        let was_in_doubt = std::mem::replace(&mut self.is_in_doubt, true);
        let position = Position::at(&self.name, printed).expecting(self.stored);
        if let Err(error) =
            self.stream.client().atomic().position(&self.stream, position).send().await
        {
            let is_own =
                was_in_doubt && (error.reason, error.next_seq) == (Reason::Conflict, Some(printed));
            if !is_own {
                self.is_in_doubt = was_in_doubt || error.outcome == Outcome::Unknown;
                return Err(error);
            }
        }
        (self.stored, self.is_in_doubt) = (Some(printed), false);
        Ok(())
    }

    fn store_failure(&self, error: &ApiError) -> anyhow::Error {
        let name = &self.name;
        if error.reason == Reason::Conflict {
            let why = format!(
                "{error}\nanother process has moved the position of {name}: give each reader a \
                 consumer of its own"
            );
            return Failure::new(1, why).into();
        }
        change_failure(error).context(format!("{name} may get the last records again"))
    }
}

/// Converts the error of a read, with the remedy for a consumer that a trim has overtaken.
fn reader_failure(error: &ApiError, consumer: Option<&Consumer>) -> anyhow::Error {
    let Some(Consumer { stream, name, .. }) = consumer.filter(|_| error.reason == Reason::Trimmed)
    else {
        return read_failure(error);
    };
    let why = format!(
        "{}\n{name} has missed records: `tercet consumer set {name} first --stream {}` lets it \
         go on with those that are left",
        read_failure(error),
        stream.name()
    );
    Failure::new(1, why).into()
}
