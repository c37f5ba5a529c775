//! Processes each record of a stream exactly once. While `tercet dev` is running:
//!
//! ```console
//! $ cargo run -p tercet-client --example exactly_once &
//! $ seq 3 | tercet submit --stream orders -
//! $ tercet read --stream invoices
//! ```
//!
//! Each order gets one invoice and one shipment. One request appends both and moves the position of
//! the consumer, on condition of the old position. So there is no moment at which a result exists and
//! its order counts as unread, or the other way round. Kill the program or a node at any time, or run
//! the program twice: whoever comes second fails the condition, and goes on from the stored position.
#![allow(clippy::print_stderr, reason = "it says why it begins again")]

use std::convert::Infallible;
use std::time::Duration;

use tercet_client::v1::{NewRecord, Retention, StreamRecord};
use tercet_client::{ApiError, Client, Outcome, Position, Reason, Start};

const CONSUMER: &str = "fulfilment";
/// The most orders in one request.
const BATCH: usize = 100;

/// Returns the result for an order. It has no side effects, because it may run twice.
fn result(what: &str, order: &StreamRecord) -> NewRecord {
    let text = format!("{what} for {}", String::from_utf8_lossy(order.value()));
    NewRecord::new(text).with_header("order", order.seq.to_string())
}

/// Processes orders from the stored position on, until a request fails.
async fn process(client: &Client) -> Result<Infallible, ApiError> {
    let [orders, invoices, shipments] =
        ["orders", "invoices", "shipments"].map(|name| client.stream(name));
    let info = match orders.info().await {
        Err(error) if error.reason == Reason::NotFound => {
            orders.create(Retention::default()).await?;
            orders.info().await?
        }
        info => info?,
    };
    // The position belongs to this stream, and not to a later one with its name.
    let orders = orders.with_id(info.id);
    let mut stored = info.position(CONSUMER);
    let mut reader = orders.follow(stored.map_or(Start::First, Start::Seq)).await?;
    loop {
        let page = reader.next_page().await?.expect("a follower has no end");
        for batch in page.chunks(BATCH) {
            let next_seq = batch[batch.len() - 1].seq + 1;
            client
                .atomic()
                .append(&invoices, batch.iter().map(|order| result("invoice", order)))
                .append(&shipments, batch.iter().map(|order| result("shipment", order)))
                .position(&orders, Position::at(CONSUMER, next_seq).expecting(stored))
                .send()
                .await?;
            stored = Some(next_seq);
        }
    }
}

/// Processes orders until an error needs a person.
pub async fn run(addresses: &str) -> Result<Infallible, ApiError> {
    let client = Client::new(addresses.split(','))?;
    loop {
        let Err(error) = process(&client).await;
        // Even an unknown outcome is harmless. If the request takes effect late, it moves the
        // position, and the condition of the next one fails.
        let may_pass = error.is_retryable()
            || error.outcome == Outcome::Unknown
            || matches!(error.reason, Reason::Conflict | Reason::Deadline);
        if !may_pass {
            return Err(error);
        }
        eprintln!("going on from the stored position: {error}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), ApiError> {
    let local = || "127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103".to_owned();
    let Err(error) = run(&std::env::var("TERCET_NODES").unwrap_or_else(|_| local())).await;
    Err(error)
}
