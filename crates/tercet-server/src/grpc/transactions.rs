//! The gRPC service `tercet.v1.Transactions`.

use axum::Router;
use tercet_client::{ApiError, v1};

use super::calls::{CallResult, GrpcCall, answer, description, method};
use crate::command::MemoryClaim;
use crate::command::transactions::{open_transactions, transactions_memory};
use crate::service::Context;

pub(super) fn routes(context: &Context) -> Router {
    Router::new()
        .route("/tercet.v1.Transactions/ListTransactions", method(context, list))
        .route("/tercet.v1.Transactions/AbortTransaction", method(context, abort))
}

async fn list(mut call: GrpcCall) -> CallResult {
    let _: v1::ListTransactionsRequest = call.request().await?;
    let node = &call.context.node;
    // `reserved` runs this with a claim on the memory budget, which grows by the size of the list.
    let list = |claim: MemoryClaim, deadline| async move {
        let linearizable = true;
        let open = node.scan_with_time(linearizable, deadline, move |catalog, log_ms| {
            claim.add(transactions_memory(catalog))?;
            Ok::<_, ApiError>(open_transactions(catalog, log_ms))
        });
        Ok(v1::ListTransactionsResponse { transactions: open.await?? })
    };
    description(node.reserved(call.deadline(), list).await?)
}

async fn abort(mut call: GrpcCall) -> CallResult {
    let request = call.request().await?;
    call.context.node.abort_transaction(request, call.deadline()).await?;
    answer(v1::AbortTransactionResponse {})
}
