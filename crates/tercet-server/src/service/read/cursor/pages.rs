//! Turns a cursor into an answer of many pages.
//!
//! A page is made when the one before is in flight, so a client that does not read costs nothing. A
//! read that has an end asks for one page ahead, so that the disk works while a page is sent. A
//! follower waits instead.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, Stream, stream};
use tercet_client::ApiError;

use super::fetch::fetch;
use super::{Cursor, Encoded, Mode, PageFormat};
use crate::budget;
use crate::command::{Page, lost_state};
use crate::service::Context;

/// A page that the driver has been asked for. The cursor has not moved past it yet.
type PageAhead = BoxFuture<'static, Result<Page, ApiError>>;

impl Cursor {
    /// Returns the first page, and the others in `format`. They end at the client's limit, or,
    /// unless it `follows`, where the stream ended when the read began. `format` must not be larger
    /// than the records.
    pub(crate) async fn into_pages(
        mut self,
        context: &Context,
        mode: Mode,
        follows: bool,
        format: PageFormat,
    ) -> Result<(Page, impl Stream<Item = Result<Bytes, ApiError>> + use<>), ApiError> {
        self.range.up_to_damage = true;
        let first = if mode.is_linearizable && !follows {
            // This waits for the open transactions that would hide acknowledged records.
            self.read_first_of_whole(mode).await?
        } else {
            self.read(mode).await?
        };
        if follows {
            let is_local = !mode.is_linearizable;
            self.follow(context, is_local);
        } else {
            self.check_start()?;
            self.until = first.end_seq();
        }
        let rest = LaterPages { ahead: self.read_ahead(), cursor: self, format };
        let rest = stream::try_unfold(rest, |mut rest| async move {
            let body = rest.next().await?;
            Ok(body.map(|body| (body, rest)))
        });
        Ok((first, rest))
    }

    /// Asks at once for the next page, if the read has an end and has not reached it.
    fn read_ahead(&self) -> Option<PageAhead> {
        let follows = self.ended.is_some();
        if follows || self.wanted() == 0 {
            return None;
        }
        let node = self.node.clone();
        let range = self.range();
        let mode = Mode { is_ahead: true, ..Mode::local() };
        let mut ahead = async move { fetch(&node, &range, mode, 0).await }.boxed();
        // The first poll sends the command to the driver.
        match ahead.as_mut().now_or_never() {
            Some(page) => Some(std::future::ready(page).boxed()),
            None => Some(ahead),
        }
    }
}

/// The pages of an answer after its first one.
struct LaterPages {
    ahead: Option<PageAhead>,
    cursor: Cursor,
    format: PageFormat,
}

impl LaterPages {
    /// Returns the next page, or `None` at the end of the answer.
    async fn next(&mut self) -> Result<Option<Bytes>, ApiError> {
        match self.ahead.take() {
            Some(ahead) => self.take_ahead(ahead).await.map(Some),
            None => self.await_records().await,
        }
    }

    /// Takes the page that was read ahead, and asks for the one after it.
    async fn take_ahead(&mut self, ahead: PageAhead) -> Result<Bytes, ApiError> {
        let start = self.cursor.start();
        let page = match ahead.await {
            Ok(page) => self.cursor.pass(page)?,
            // A read ahead must not wait for memory, but this one may.
            Err(error) if error == budget::no_room() => self.cursor.read(Mode::local()).await?,
            Err(error) => return Err(error),
        };
        // The records up to the end were there at the first page, so the node has lost them.
        if self.cursor.start() == start && self.cursor.wanted() > 0 {
            return Err(lost_state());
        }
        self.ahead = self.cursor.read_ahead();
        Ok((self.format.encode)(page).into())
    }

    /// Waits for a page that moves the cursor on. Returns `None` if the client wants no more.
    async fn await_records(&mut self) -> Result<Option<Bytes>, ApiError> {
        let start = self.cursor.start();
        while self.cursor.wanted() > 0 {
            self.cursor.wait().await?;
            let Encoded { body, .. } = self.cursor.read_shared(Mode::local(), self.format).await?;
            if self.cursor.start() != start {
                return Ok(Some(body));
            }
        }
        Ok(None)
    }
}
