//! The handler that deletes the oldest records: those of `default` at `/v1/records`, and those of
//! any stream at `/v1/streams/{name}/records`. Its comments and types are the source of
//! `openapi.json`.

use std::time::{Duration, Instant};

use axum::Json;
use axum::http::HeaderMap;
use serde::{Deserialize, Serialize};
use tercet_streams::{Action, Operation, TrimTo};

use super::params::{self, NoBody, OfStream, RecordParams, StreamInPath};
use super::records::{Wait, submission_of};
use crate::command::invalid;
use crate::command::steps::millis;
use crate::net::{Problem, headers};
use crate::service::Context;
use crate::service::write::operations::trim_of;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(crate) struct TrimParams {
    /// The first sequence number to keep; that of the next record deletes all.
    #[serde(default, deserialize_with = "params::number")]
    before: Option<u64>,
    /// How many of the latest records to keep.
    #[serde(default, deserialize_with = "params::number")]
    keep: Option<u64>,
    /// The age from which records go. Give it a unit.
    #[serde(default, deserialize_with = "params::text")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "7d"))]
    older_than: Option<String>,
    /// Also removes a queue's unfinished jobs, and the live keys of a topic that is only compacted.
    #[serde(default, deserialize_with = "params::bare_flag")]
    #[cfg_attr(test, param(required = false))]
    accept_loss: bool,
    /// How long the node may try; at most an hour. The default is `limits.deadline`.
    #[serde(default, deserialize_with = "params::timeout")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "5s"))]
    timeout: Option<Duration>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(crate) struct StreamTrimParams {
    /// The request fails unless the stream has this id.
    #[serde(default, deserialize_with = "params::number")]
    stream_id: Option<u64>,
}

impl OfStream for StreamTrimParams {
    const NAMES: &[&str] = &["stream_id"];
}

/// The result of a trim.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Trimmed {
    /// The first record that is left. In `default` it may be lower than `before`, because a request is
    /// deleted whole.
    first_seq: u64,
}

/// Delete the oldest records
///
/// Exactly one of `before`, `keep` and `older-than` says which records go, on all nodes.
#[cfg_attr(test, utoipa::path(
    delete, path = "", operation_id = "trimRecords", params(TrimParams),
    responses((status = 200, description = "The trim is committed.", body = Trimmed)),
))]
pub(crate) async fn trim(
    context: Context,
    RecordParams(params, named): RecordParams<TrimParams, StreamTrimParams>,
    headers: HeaderMap,
    _: NoBody,
) -> Result<Json<Trimmed>, Problem> {
    headers::absent(&headers, "Expect-Next")?;
    let age = params.older_than.map(|text| params::age(&text)).transpose()?;
    let to = match (params.before, params.keep, age) {
        (Some(before), None, None) => TrimTo::Before(before),
        (None, Some(count), None) => TrimTo::Keep(count),
        // A forwarded request has whole milliseconds, and its repetition must be the same.
        (None, None, Some(age)) => TrimTo::OlderThan(Duration::from_millis(millis(age))),
        _ => {
            let why =
                "say which records go, with one of ?before=901, ?keep=1000 and ?older-than=7d";
            return Err(invalid(why).into());
        }
    };
    let begun = Instant::now();
    let deadline = context.deadline(params.timeout);
    let Some(StreamInPath { target, params: StreamTrimParams { stream_id } }) = named else {
        let first_seq = context.node.trim_with(trim_of(to), params.accept_loss, deadline).await?;
        return Ok(Json(Trimmed { first_seq }));
    };
    let trim = target.operation(stream_id, Action::Trim(to));
    let trim = vec![Operation { accepts_loss: params.accept_loss, ..trim }];
    let submission = submission_of(&headers, trim, Wait::Quorum, deadline)?;
    Ok(Json(Trimmed { first_seq: context.change(submission, begun).await? }))
}
