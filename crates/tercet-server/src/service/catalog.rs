//! Answers questions about the catalog, which has the streams, the consumers and the queues. The
//! driver only hands out a [`CatalogView`]: a copy at one moment, which it makes in constant time.
//! The question is a closure, `look`, that runs on another thread.
//!
//! | | its work grows with | runs |
//! | --- | --- | --- |
//! | `inspect` | the request | at once, on the client's thread |
//! | `scan` | the catalog | on a worker thread, one at a time |
//!
//! So hundreds of lists take one core, and their answers reach the client's thread one by one,
//! between writes.

use std::time::{Duration, Instant};

use tercet_client::{ApiError, Outcome, Reason, v1};
use tercet_streams::{Catalog, StreamInfo};

use super::NodeHandle;
use crate::command::{CatalogView, DriverCommand, Query, lost_state, stopping};

/// How long a scan waits for those before it.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(30);
/// For how long the totals of a large catalog are used again, and how long a status waits for them.
const TOTALS_TIME: Duration = Duration::from_millis(500);
/// A catalog up to this size is scanned in less time than another thread needs to wake.
const SMALL_BYTES: usize = 8 << 10;

/// The totals of all streams, as they were a moment ago.
#[derive(Debug)]
pub(crate) struct CachedTotals {
    totals: v1::StreamTotals,
    /// When they were summed up.
    at: Instant,
}

impl NodeHandle {
    /// Returns a view. A linearizable one shows all that was committed before this call.
    pub(crate) async fn view(
        &self,
        linearizable: bool,
        deadline: Instant,
    ) -> Result<Box<CatalogView>, ApiError> {
        let view =
            self.ask_again(deadline, |reply| DriverCommand::View { linearizable, reply }).await?;
        // The node may have got another log in the meantime.
        self.check_reader()?;
        Ok(view)
    }

    /// Returns what `look` finds in a few rows.
    pub(crate) async fn inspect<T>(
        &self,
        linearizable: bool,
        deadline: Instant,
        look: impl FnOnce(&Catalog) -> T,
    ) -> Result<T, ApiError> {
        Ok(look(&self.view(linearizable, deadline).await?.catalog))
    }

    /// Returns what `look` finds in whole tables.
    pub(crate) async fn scan<T: Send + 'static>(
        &self,
        linearizable: bool,
        deadline: Instant,
        look: impl FnOnce(&Catalog) -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        self.scan_view(linearizable, deadline, |view| look(&view.catalog)).await
    }

    /// Does the same, and gives `look` the log time in milliseconds as well.
    pub(crate) async fn scan_with_time<T: Send + 'static>(
        &self,
        linearizable: bool,
        deadline: Instant,
        look: impl FnOnce(&Catalog, u64) -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        self.scan_view(linearizable, deadline, |view| look(&view.catalog, view.log_ms)).await
    }

    /// Describes streams.
    pub(crate) async fn describe(
        &self,
        query: Query,
        linearizable: bool,
        deadline: Instant,
    ) -> Result<Vec<StreamInfo>, ApiError> {
        if matches!(query, Query::One(..)) {
            return self.view(linearizable, deadline).await?.describe(&query);
        }
        self.scan_view(linearizable, deadline, move |view| view.describe(&query)).await?
    }

    /// Returns the status with the totals of all streams. It does not queue behind lists.
    pub(crate) async fn status_with_totals(&self) -> Result<v1::StatusResponse, ApiError> {
        let status = self.status().await?;
        let totals = tokio::time::timeout(TOTALS_TIME, self.totals()).await.ok().flatten();
        Ok(v1::StatusResponse { totals, ..status })
    }

    async fn totals(&self) -> Option<v1::StreamTotals> {
        let mut last = self.totals.lock().await;
        if let Some(cached) = &*last
            && cached.at.elapsed() < TOTALS_TIME
        {
            return Some(cached.totals);
        }
        let linearizable = false;
        let view = self.view(linearizable, Instant::now() + TOTALS_TIME).await.ok()?;
        if view.catalog.bytes() <= SMALL_BYTES {
            return Some(view.totals());
        }
        let totals = tokio::task::spawn_blocking(move || view.totals()).await.ok()?;
        *last = Some(CachedTotals { totals, at: Instant::now() });
        Some(totals)
    }

    async fn scan_view<T: Send + 'static>(
        &self,
        linearizable: bool,
        deadline: Instant,
        look: impl FnOnce(&CatalogView) -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let (reply, found) = tokio::sync::oneshot::channel();
        self.run_scan(linearizable, deadline, Box::new(|view| drop(reply.send(look(view)))))
            .await?;
        Ok(found.await.expect("the scan has run"))
    }

    /// Runs `look` at once if the catalog is small, or else on a worker thread, in the client's
    /// turn. It is not generic, so that it is compiled once.
    async fn run_scan(
        &self,
        linearizable: bool,
        deadline: Instant,
        look: Box<dyn FnOnce(&CatalogView) + Send>,
    ) -> Result<(), ApiError> {
        let view = self.view(linearizable, deadline).await?;
        if view.catalog.bytes() <= SMALL_BYTES {
            look(&view);
            return Ok(());
        }
        // A view that waited would keep the old version of each row that changes meanwhile.
        let index = view.catalog.index();
        drop(view);
        let turn = tokio::time::timeout(QUEUE_TIMEOUT, self.scans.take(&self.client)).await;
        let Ok(turn) = turn else {
            let why = "too many clients ask for lists: try again later";
            return Err(ApiError::new(Reason::Overloaded, why));
        };
        // The new view needs no barrier: it is as good as the first if it is no older.
        let needs_barrier = false;
        let view = self.view(needs_barrier, Instant::now() + QUEUE_TIMEOUT).await?;
        if view.catalog.index() < index {
            return Err(lost_state());
        }
        // The next scan begins only when this thread has had time for the result.
        let scan = tokio::task::spawn_blocking(move || {
            look(&view);
            turn
        });
        scan.await.map(drop).map_err(|_| stopping().with_outcome(Outcome::NotAppended))
    }
}
