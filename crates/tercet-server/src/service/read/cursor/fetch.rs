//! Gets pages from the driver or the fan-out, each with a reservation of its memory.
//!
//! The size of a page is not known in advance. So a reader first asks without memory. If there is
//! no room, it learns how much it needs, waits for that while it holds no page, and asks again.

use std::time::Instant;

use tercet_client::ApiError;

use super::{Encoded, Mode, PageFormat};
use crate::budget::{self, Reservation};
use crate::command::{DriverCommand, Page, Pages, Range, ReadAnswer, ReadReply, StreamBounds};
use crate::service::handle::LEAST_TIME;
use crate::service::{NodeHandle, Subscription};

/// Waits for memory. It fails at once for a read ahead, whose reader holds other pages.
async fn reserve(node: &NodeHandle, bytes: usize, mode: Mode) -> Result<Reservation, ApiError> {
    if mode.is_ahead {
        return Err(budget::no_room());
    }
    let timeout = mode.deadline.saturating_duration_since(Instant::now() + LEAST_TIME);
    Box::pin(budget::within(Some(timeout), node.budget.reserve(bytes))).await
}

/// Returns the page that the fan-out has read once for all followers of a stream, or `None` if this
/// follower must read by itself.
pub(crate) async fn shared_page(
    node: &NodeHandle,
    (subscription, bounds): (&Subscription, &StreamBounds),
    range: &Range,
    mode: Mode,
    format: PageFormat,
) -> Result<Option<Encoded>, ApiError> {
    let resize =
        if mode.is_ahead { Reservation::resize_ahead } else { Reservation::resize_in_turn };
    let mut taken = node.budget.nothing();
    while let Some(mut shared) = subscription.page(range, bounds, format).await {
        // The bytes are shared, but a slow client can keep them for longer than the fan-out does.
        let bytes = shared.body.len();
        if resize(&mut taken, bytes) {
            shared.page.taken = Some(taken);
            node.check_reader()?;
            return Ok(Some(shared));
        }
        drop(shared);
        drop(taken);
        taken = reserve(node, bytes, mode).await?;
    }
    Ok(None)
}

/// Reads a page of each range, with about `bytes_max` in all. Only the first is certain to get
/// records. The reservation has at least `bytes_min`.
pub(crate) async fn read_many(
    node: &NodeHandle,
    ranges: &[Range],
    bytes_max: usize,
    mode: Mode,
    bytes_min: usize,
) -> Result<(Pages, Reservation), ApiError> {
    let command = |reply| DriverCommand::ReadMany { ranges: ranges.to_vec(), bytes_max, reply };
    ask(node, mode, bytes_min, command).await
}

/// Reads a page, with a reservation of at least `bytes_min`.
pub(super) async fn fetch(
    node: &NodeHandle,
    range: &Range,
    mode: Mode,
    bytes_min: usize,
) -> Result<Page, ApiError> {
    let command = |reply| DriverCommand::Read {
        range: range.clone(),
        linearizable: mode.is_linearizable,
        reply,
    };
    let (mut pages, taken) = ask(node, mode, bytes_min, command).await?;
    let generation_id = node.condition.borrow().cluster_id;
    let page = pages.pop().expect("a read has a page")?;
    Ok(Page { taken: Some(taken), generation_id, ..page })
}

/// Asks the driver for pages. Without room for them, waits and asks again.
async fn ask(
    node: &NodeHandle,
    mode: Mode,
    bytes_min: usize,
    command: impl Fn(ReadReply) -> DriverCommand,
) -> Result<(Pages, Reservation), ApiError> {
    let mut needed = bytes_min;
    loop {
        let mut taken = if needed > 0 { Some(reserve(node, needed, mode).await?) } else { None };
        let read = |reply| {
            let taken = taken.take().unwrap_or_else(|| node.budget.nothing());
            command(ReadReply { reply, taken, bytes_min, is_ahead: mode.is_ahead })
        };
        match node.ask_again(mode.deadline, read).await? {
            ReadAnswer::Pages(pages, taken) => {
                // The check comes last, because the node may have got another log in the meantime.
                node.check_reader()?;
                return Ok((pages, taken));
            }
            ReadAnswer::Needs(bytes) => needed = bytes,
        }
    }
}
