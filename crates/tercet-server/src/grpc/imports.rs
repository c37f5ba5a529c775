//! The gRPC service `tercet.v1.Imports`, by which `tercet import` copies topics from Kafka.
//!
//! A list takes more memory decoded than encoded. So each handler *weighs* its request first, and
//! reserves that much.

use axum::Router;
use tercet_client::{ApiError, Reason, count_fields, v1};

use super::calls::{CallResult, GrpcCall, answer, method};
use crate::command::Reserved;
use crate::service::Context;
use crate::service::imports::{ITEMS_MAX, memory_of_batches};

/// The protobuf numbers of the repeated fields of the requests.
const SETTINGS_FIELD: u32 = 4;
const PARTS_FIELD: u32 = 1;
const OFFSETS_FIELD: u32 = 2;

pub(super) fn routes(context: &Context) -> Router {
    Router::new()
        .route("/tercet.v1.Imports/PrepareImport", method(context, prepare))
        .route("/tercet.v1.Imports/ImportBatches", method(context, batches))
        .route("/tercet.v1.Imports/ImportOffsets", method(context, offsets))
        .route("/tercet.v1.Imports/FinishImport", method(context, finish))
}

/// Returns the most memory that a message takes when it is decoded. `list` is the protobuf number
/// of its repeated field.
fn weigh(message: &[u8], list: u32) -> Result<usize, ApiError> {
    let count = count_fields(message, list);
    if count > ITEMS_MAX {
        let why = format!("{count} items in one request; {ITEMS_MAX} are allowed");
        return Err(ApiError::new(Reason::TooLarge, why));
    }
    Ok(memory_of_batches(message.len(), count))
}

async fn prepare(mut call: GrpcCall) -> CallResult {
    let Reserved(request, _taken) =
        call.reserved(|_, message| weigh(message, SETTINGS_FIELD)).await?;
    answer(call.context.prepare_import(request, call.deadline()).await?)
}

async fn batches(mut call: GrpcCall) -> CallResult {
    let Reserved(request, taken) = call.reserved(|_, message| weigh(message, PARTS_FIELD)).await?;
    let results = call.context.import_batches(request, taken, call.deadline()).await?;
    answer(v1::ImportBatchesResponse { results })
}

async fn offsets(mut call: GrpcCall) -> CallResult {
    let Reserved(request, _taken) =
        call.reserved(|_, message| weigh(message, OFFSETS_FIELD)).await?;
    call.context.import_offsets(request, call.deadline()).await?;
    answer(v1::ImportOffsetsResponse {})
}

async fn finish(mut call: GrpcCall) -> CallResult {
    // The request is a list of offsets. One byte on the wire may become a `u64` of eight bytes.
    let Reserved(request, _taken) = call.reserved(|_, message| Ok(8 * message.len())).await?;
    call.context.finish_import(request, call.deadline()).await?;
    answer(v1::FinishImportResponse {})
}
