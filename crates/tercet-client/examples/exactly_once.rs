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

use std::convert::Infallible;

use tercet_client::v1::{NewRecord, StreamRecord};
use tercet_client::{ApiError, Client};

/// Returns the result for an order. It has no side effects, because it may run twice.
fn result(what: &str, order: &StreamRecord) -> NewRecord {
    let text = format!("{what} for {}", String::from_utf8_lossy(order.value()));
    NewRecord::new(text).with_header("order", order.seq.to_string())
}

/// Processes orders until an error needs a person.
pub async fn run(addresses: &str) -> Result<Infallible, ApiError> {
    let client = Client::new(addresses.split(','))?;
    let mut orders = client.stream("orders").consumer("fulfilment").await?;
    loop {
        let page = orders.next_page().await?;
        let results = client
            .atomic()
            .append(&client.stream("invoices"), page.iter().map(|it| result("invoice", it)))
            .append(&client.stream("shipments"), page.iter().map(|it| result("shipment", it)));
        orders.commit_with(results).await?;
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), ApiError> {
    let local = || "127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103".to_owned();
    let Err(error) = run(&std::env::var("TERCET_NODES").unwrap_or_else(|_| local())).await;
    Err(error)
}
