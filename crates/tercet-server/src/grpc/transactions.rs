//! The gRPC service `tercet.v1.Transactions`.

use axum::Router;
use tercet_client::v1;

use super::calls::{Call, Reply, answer, method};
use crate::command::transactions::open_transactions;
use crate::service::Context;

pub(super) fn routes(context: &Context) -> Router {
    Router::new()
        .route("/tercet.v1.Transactions/ListTransactions", method(context, list))
        .route("/tercet.v1.Transactions/AbortTransaction", method(context, abort))
}

async fn list(mut call: Call) -> Reply {
    let _: v1::ListTransactionsRequest = call.request().await?;
    let open = call.context.node.inspect_with_time(true, call.deadline(), open_transactions);
    answer(v1::ListTransactionsResponse { transactions: open.await? })
}

async fn abort(mut call: Call) -> Reply {
    let request = call.request().await?;
    call.context.node.abort_transaction(request, call.deadline()).await?;
    answer(v1::AbortTransactionResponse {})
}
