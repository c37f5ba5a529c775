//! A tour of the client. Run it with `cargo run --example tour -p tercet-client` while `tercet dev`
//! is running.
#![allow(clippy::print_stdout, reason = "it shows something")]

use tercet_client::v1::NewRecord;
use tercet_client::{ApiError, Client, Outcome, SubmitOptions};

/// Shows the most important functions of the client.
pub async fn tour(addresses: &[String]) -> Result<(), ApiError> {
    // Some of the addresses are enough. The client finds the leader.
    let client = Client::new(addresses)?;

    // Submit one value, or several at once. Either all are appended, with consecutive numbers, or
    // none.
    let one = client.submit(["1"]).await?;
    let many = client.submit(["a", "b", "c"]).await?;
    println!("1 is record {}; a, b, c are {} to {}", one.first_seq, many.first_seq, many.last_seq);

    // Submit many values without waiting for each. The log gets them in this order.
    let submitter = client.submitter();
    let mut under_way = Vec::new();
    for value in ["x", "y", "z"] {
        under_way.push(submitter.submit(value).await);
    }
    for submission in under_way {
        println!("record {} is on disk on a majority", submission.await?);
    }

    // A request with a key can be repeated safely, even by another process after a crash.
    let options = SubmitOptions { key: Some("order-4711".to_owned()), ..SubmitOptions::default() };
    let first = client.submit_with(["paid"], options.clone()).await?;
    let again = client.submit_with(["paid"], options).await?;
    assert!(again.duplicate && again.first_seq == first.first_seq);

    // Append only if no other record was appended since.
    let options = SubmitOptions { expect_next: Some(1), ..SubmitOptions::default() };
    match client.submit_with(["too late"], options).await {
        Err(error) if error.outcome == Outcome::NotAppended => {
            println!("not appended; the next would be {:?}", error.next_seq);
        }
        other => panic!("record 1 is taken, and yet: {other:?}"),
    }

    // A read from any node returns everything that was acknowledged before.
    for record in client.read(one.first_seq, 10).await? {
        println!("{:>4}  {}", record.seq, String::from_utf8_lossy(&record.value));
    }

    // A named stream has records with keys and headers. A consumer goes on where it last committed.
    let orders = client.stream("orders");
    orders.append([NewRecord::new("paid").with_key("4711").with_header("by", "card")]).await?;
    let mut billing = orders.consumer("billing").await?;
    for order in billing.next_page().await? {
        println!("order {}: {}", order.seq, String::from_utf8_lossy(order.value()));
    }
    billing.commit().await?;
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), ApiError> {
    tour(&[1, 2, 3].map(|node| format!("127.0.0.1:710{node}"))).await
}
