//! The handlers that look for a record, or for a client. The comments and types are the source of
//! `openapi.json`.

use axum::Json;
use axum::response::{IntoResponse as _, Response};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde::{Deserialize, Serialize};
use tercet_client::v1;
use tercet_client::v1::search_request::What;
use tercet_streams::{Name, StreamRecord};

use super::json::StreamRecordJson;
use super::params::{self, NoBody, Params};
use super::path::Named;
use super::records::Consistency;
use crate::command::{Reserved, invalid};
use crate::net::Problem;
use crate::net::response::holding;
use crate::service::Context;
use crate::service::read::search::StepResult;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(crate) struct SearchParams {
    /// Finds the records with exactly this key.
    #[serde(default, deserialize_with = "params::text")]
    key: Option<String>,
    /// The same for a key that is not text.
    #[serde(default, deserialize_with = "params::text")]
    key_base64: Option<String>,
    /// The same for a signed big-endian number, of each width that it fits: 8, 4, 2 or 1 bytes.
    #[serde(default, deserialize_with = "params::text")]
    #[cfg_attr(test, param(value_type = Option<i64>))]
    key_number: Option<String>,
    /// Finds the records with this text in their key, their value or a header, in any case.
    #[serde(default, deserialize_with = "params::text")]
    text: Option<String>,
    /// Searches only this partition.
    #[serde(default, deserialize_with = "params::number")]
    partition: Option<u64>,
    /// With `partition`: only the records from this sequence number on.
    #[serde(default, deserialize_with = "params::number")]
    from: Option<u64>,
    /// With `partition`: only the records before this sequence number.
    #[serde(default, deserialize_with = "params::number")]
    before: Option<u64>,
    /// Looks only for the latest record, which is then the last match of the finished search. A key's value in one
    /// partition goes before its tombstone in another.
    #[serde(default, deserialize_with = "params::bare_flag")]
    #[cfg_attr(test, param(required = false))]
    latest: bool,
    /// The most matches in this step. The default, also for 0, is 100, and 1000 is the most.
    #[serde(default, deserialize_with = "params::number")]
    limit: Option<u64>,
    /// The `cursor` of the step before.
    #[serde(default, deserialize_with = "params::text")]
    cursor: Option<String>,
    /// How long the step may wait for a leader, and for an open transaction; at most an hour. The default is
    /// `limits.deadline`.
    #[serde(default, deserialize_with = "params::timeout")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "5s"))]
    timeout: Option<std::time::Duration>,
    /// `local` searches what this node has applied, and needs no leader.
    #[serde(default)]
    #[cfg_attr(test, param(inline, required = false))]
    consistency: Consistency,
}

/// One step of a search.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct SearchStep<'a> {
    /// The list can be empty though the search goes on.
    matches: Vec<SearchMatch<'a>>,
    /// Whether the search is complete. Only then does the lack of matches mean that there are none.
    finished: bool,
    /// For the next step, unless the search is finished.
    #[serde(skip_serializing_if = "Option::is_none")]
    cursor: Option<String>,
    /// The sequence numbers that all steps so far have covered.
    searched: u64,
    /// These, and those that are left.
    total: u64,
    /// In a local search: the records that an open transaction hides. A linearizable one waits for it.
    held_back: u64,
}

/// A record that a search has found.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct SearchMatch<'a> {
    partition: u32,
    /// The stream of that partition, such as `orders:3`.
    stream: &'a str,
    record: StreamRecordJson<'a>,
}

impl<'a> SearchMatch<'a> {
    fn of((stream, record): &'a (Name, StreamRecord)) -> Self {
        let record = StreamRecordJson::of(record);
        Self { partition: stream.split().1, stream: stream.as_str(), record }
    }
}

/// Search a topic
///
/// One of `key`, `key_base64`, `key_number` and `text` says what to look for. The search goes through the partitions
/// one after another, each from its newest record backwards. A request makes one bounded step: repeat it with the
/// `cursor` of the answer, at any node, until the search is `finished`.
#[cfg_attr(test, utoipa::path(
    get, path = "", operation_id = "searchTopic", params(SearchParams),
    responses((status = 200, description = "The matches of this step.", body = SearchStep)),
))]
pub(crate) async fn search(
    context: Context,
    Named(topic): Named,
    Params(params): Params<SearchParams>,
    _: NoBody,
) -> Result<Response, Problem> {
    let what = match (params.key, params.key_base64, params.key_number, params.text) {
        (Some(key), None, None, None) => What::Key(key.into()),
        (None, Some(encoded), None, None) => {
            // A `+` arrives as a space, unless the client has escaped it.
            let key = BASE64_STANDARD.decode(encoded.replace(' ', "+"));
            let key = key.map_err(|why| invalid(format!("key_base64 is not base64: {why}")))?;
            What::Key(key.into())
        }
        (None, None, Some(number), None) => What::KeyNumber(
            number.parse().map_err(|_| invalid("key_number is no whole number of 64 bits"))?,
        ),
        (None, None, None, Some(text)) => What::Text(text),
        _ => return Err(invalid("give one of key, key_base64, key_number and text").into()),
    };
    let request = v1::SearchRequest {
        topic,
        what: Some(what),
        partition: params.partition.map(params::saturated),
        from_seq: params.from,
        before_seq: params.before,
        latest: params.latest,
        limit: params::saturated(params.limit.unwrap_or(0)),
        cursor: params.cursor.unwrap_or_default(),
        consistency: v1::Consistency::from(params.consistency).into(),
    };
    let Reserved(step, taken) = context.search(request, context.deadline(params.timeout)).await?;
    let StepResult { matches, cursor, searched, total, held_back } = step;
    let matches = matches.iter().map(SearchMatch::of).collect();
    let finished = cursor.is_none();
    let step = SearchStep { matches, finished, cursor, searched, total, held_back };
    Ok(holding(Json(step).into_response(), taken))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(crate) struct ClientsParams {
    /// Only the rows of this topic.
    #[serde(default, deserialize_with = "params::text")]
    topic: Option<String>,
}

/// List the clients of this node
///
/// Each row says what one client has written and read in one topic, through this node and since its start. The
/// list has only the topics that the caller may read.
#[cfg_attr(test, utoipa::path(
    get, path = "", operation_id = "listClients", params(ClientsParams),
    responses((status = 200, description = "The busiest rows.", body = v1::ListClientsResponse)),
))]
pub(crate) async fn clients(
    context: Context,
    Params(ClientsParams { topic }): Params<ClientsParams>,
    _: NoBody,
) -> Result<Reserved<v1::ListClientsResponse>, Problem> {
    Ok(context.clients(v1::ListClientsRequest { topic }, context.deadline(None)).await?)
}
