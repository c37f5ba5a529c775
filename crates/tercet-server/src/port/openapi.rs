//! Makes `openapi.json` from the handlers and their types. The file is checked in, so that only the tests
//! build the generator.

use std::collections::BTreeMap;

use axum::http::Method;
use serde_json::{Value, json};
use tercet_client::Reason;
use utoipa::{IntoParams as _, OpenApi};

use super::access::{Requirement, need_of};
use crate::http::{
    append, cluster, diagnostics, groups, json, node_events, queues, records, streams, topics, trim,
};
use crate::net::problem::{ProblemJson, status_of};
use crate::xmlrpc;

const ABOUT: &str = "A replicated log. Every error is `application/problem+json`, and says in \
    `outcome` whether the request may have taken effect. A cluster with a secret takes requests only \
    with TLS and a token or a certificate; one without a secret needs neither. \
    A JSON answer with the header `Tercet-Warning` has the same texts in a further field, `warnings`.";

#[derive(OpenApi)]
#[openapi(
    paths(
        records::submit,
        records::read,
        trim::trim,
        records::tail,
        append::append,
        streams::list,
        streams::describe,
        streams::create,
        streams::configure,
        streams::delete,
        streams::compact,
        streams::position,
        streams::store_position,
        streams::delete_position,
        topics::list,
        topics::describe,
        topics::count_partitions,
        topics::ensure_partitions,
        diagnostics::search,
        diagnostics::clients,
        groups::list,
        groups::describe,
        groups::reset,
        groups::delete,
        queues::list,
        queues::describe,
        queues::create,
        queues::configure,
        queues::reset,
        queues::delete,
        queues::retry,
        queues::acquire,
        append::acknowledge,
        cluster::permissions,
        cluster::about,
        cluster::status,
        cluster::explain,
        cluster::members,
        cluster::change_member,
        cluster::revoke,
        cluster::transfer,
        cluster::watch_all,
        node_events::events,
        cluster::live,
        cluster::ready,
        cluster::leader,
        cluster::metrics,
        cluster::openapi,
        xmlrpc::call,
        crate::http::web_ui::file,
    ),
    components(schemas(ProblemJson, json::StreamPage))
)]
struct Handlers;

/// The errors of the checks that come before every handler, and of a node that is not well.
const COMMON: [Reason; 9] = [
    Reason::Invalid,
    Reason::Unauthenticated,
    Reason::Forbidden,
    Reason::WrongCluster,
    Reason::Overloaded,
    Reason::Internal,
    Reason::NoLeader,
    Reason::LeadershipLost,
    Reason::Quarantined,
];

/// Returns the further errors of an operation, and the further statuses of its `INVALID`.
fn errors_of(operation: &str) -> (Vec<Reason>, &'static [u16]) {
    use Reason as R;
    let of_change = |more: &[R]| [&[R::NotLeader, R::Deadline, R::DiskFull], more].concat();
    let of_stream = [R::UpgradeNeeded, R::NotFound, R::Repairing];
    let of_reading = |more: &[R]| [&[R::NotLeader, R::Deadline], &of_stream[..], more].concat();
    let of_operation = |more: &[R]| {
        of_change(&[&of_stream, &[R::Recreated, R::KeyReused, R::KeyExpired][..], more].concat())
    };
    match operation {
        "appendStreamRecords" => {
            (of_operation(&[R::Conflict, R::TooLarge, R::TooMany, R::Partitioned]), &[415])
        }
        "appendAtomically" => (
            of_operation(&[
                R::Conflict,
                R::Future,
                R::TooLarge,
                R::TooMany,
                R::Partitioned,
                R::StillNeeded,
            ]),
            &[415],
        ),
        "readStreamRecords" => {
            (of_reading(&[R::Recreated, R::Future, R::Trimmed, R::Partitioned]), &[406])
        }
        "trimStreamRecords" => (of_operation(&[R::Partitioned, R::Future, R::StillNeeded]), &[]),
        "listStreams" | "listTopics" | "listGroups" | "listQueues" => {
            (vec![R::NotLeader, R::Deadline, R::Repairing], &[])
        }
        "getStream" | "getPosition" => (of_reading(&[R::Partitioned]), &[]),
        "getTopic" | "getGroup" | "getQueue" => (of_reading(&[]), &[]),
        "countPartitions" => (vec![R::Deadline, R::Repairing], &[]),
        "searchTopic" => (of_reading(&[R::Recreated]), &[]),
        "resetGroup" => {
            (of_change(&[&of_stream[..], &[R::Conflict, R::Recreated, R::TooMany]].concat()), &[])
        }
        "deleteGroup" => (of_change(&[&of_stream[..], &[R::Conflict, R::Recreated]].concat()), &[]),
        "acquireJobs" => (of_operation(&[]), &[]),
        "acknowledgeJobs" => (of_operation(&[R::Conflict, R::TooLarge]), &[415]),
        "createQueue" | "configureQueue" | "resetQueue" | "deleteQueue" | "retryDeadLetters" => {
            (of_operation(&[R::Conflict, R::Exists, R::TooMany, R::TooLarge]), &[])
        }
        "createStream" => (of_operation(&[R::Exists, R::TooMany]), &[]),
        "configureStream" => (of_operation(&[R::Conflict, R::TooMany, R::StillNeeded]), &[]),
        "compactStream" => (of_operation(&[R::TooMany]), &[]),
        "deleteStream" => (of_operation(&[]), &[]),
        "storePosition" => {
            (of_operation(&[R::Conflict, R::Future, R::TooLarge, R::TooMany, R::Partitioned]), &[])
        }
        "deletePosition" => (of_operation(&[R::Partitioned, R::Conflict]), &[]),
        "appendRecords" => {
            (of_change(&[R::Conflict, R::KeyReused, R::KeyExpired, R::TooLarge]), &[415])
        }
        "readRecords" => (vec![R::NotLeader, R::Deadline, R::Future, R::Trimmed], &[406]),
        "getTail" | "transferLeadership" => (vec![R::NotLeader, R::Deadline], &[]),
        "trimRecords" => (of_change(&[R::Future, R::StillNeeded]), &[]),
        "revokeClient" => (of_change(&[]), &[]),
        "changeMember" => {
            let taken = [R::SlotTaken, R::AddressTaken, R::TooMany, R::NotAMember, R::StillAlive];
            let quorum = [R::LastVoter, R::ChangePending, R::NoQuorumAfter];
            (of_change(&[&taken[..], &quorum].concat()), &[])
        }
        "callXmlRpc" => (vec![R::TooLarge], &[415]),
        _ => (Vec::new(), &[]),
    }
}

/// Adds what a handler does not know of: the errors and the right of its operation.
fn complete(method: &str, path: &str, operation: &mut Value) {
    let (own, invalid) = errors_of(operation["operationId"].as_str().unwrap());
    let mut statuses: BTreeMap<u16, Vec<&str>> = BTreeMap::new();
    let errors = COMMON.into_iter().chain(own).map(|reason| (status_of(reason).as_u16(), reason));
    // A foreign web page gets 403.
    let invalid = [403].iter().chain(invalid).map(|status| (*status, Reason::Invalid));
    for (status, reason) in errors.chain(invalid) {
        statuses.entry(status).or_default().push(reason.as_str());
    }
    let header = |about: &str, kind: &str| json!({"description": about, "schema": {"type": kind}});
    let pins = [
        ("Tercet-Cluster", header("The id of the cluster: 32 hex digits.", "string")),
        ("Tercet-Generation", header("1, and one more after each recovery.", "integer")),
        (
            "Tercet-Generation-Id",
            header("The random id of the generation: 32 hex digits.", "string"),
        ),
    ];
    // An answer names the log, and a request that repeats this is refused by a node of another one.
    for (name, mut pin) in pins.into_iter().filter(|_| path.starts_with("/v1/")) {
        operation["responses"]["200"]["headers"][name] = pin.clone();
        (pin["name"], pin["in"]) = (name.into(), "header".into());
        let parameters = operation.as_object_mut().unwrap().entry("parameters");
        parameters.or_insert(json!([])).as_array_mut().unwrap().push(pin);
    }
    if path.starts_with("/v1/") {
        operation["responses"]["200"]["headers"]["Tercet-Warning"] =
            header("How a doubtful part of the request was understood.", "string");
    }
    for (status, reasons) in statuses {
        let schema = json!({"$ref": "#/components/schemas/Problem"});
        let response = &mut operation["responses"][status.to_string()];
        *response = json!({
            "description": reasons.join(", "),
            "content": {"application/problem+json": {"schema": schema}},
        });
        if matches!(status, 429 | 503) {
            response["headers"]["Retry-After"] =
                header("When to try again, in seconds.", "integer");
        }
    }
    operation["responses"]["431"] = json!({"description": "The URL and the headers are too long."});
    let method = Method::from_bytes(method.to_uppercase().as_bytes()).unwrap();
    let ways = |rights: &[String]| json!([{"token": rights}, {"password": rights}, {"certificate": rights}, {}]);
    operation["security"] = match need_of(&method, path).expect("it is routed") {
        Requirement::Nothing => json!([]),
        Requirement::Name | Requirement::ReadOrAppend | Requirement::AnyChange => ways(&[]),
        Requirement::Right(right) | Requirement::OfStream(right) | Requirement::OfAny(right) => {
            ways(&[right.to_string()])
        }
    };
    // The tags would be the names of Rust's modules.
    operation.as_object_mut().unwrap().remove("tags");
}

/// Returns the operations of `/v1/streams/{name}/records`, which have the handlers of `/v1/records`.
fn of_any_stream(mut operations: Value) -> Value {
    for (method, id, params) in [
        ("get", "readStreamRecords", records::StreamReadParams::into_params(|| None)),
        ("post", "appendStreamRecords", records::StreamSubmitParams::into_params(|| None)),
        ("delete", "trimStreamRecords", trim::StreamTrimParams::into_params(|| None)),
    ] {
        let operation = &mut operations[method];
        operation["operationId"] = id.into();
        operation["summary"] =
            format!("{}, in a stream", operation["summary"].as_str().unwrap()).into();
        operation["parameters"]
            .as_array_mut()
            .unwrap()
            .extend(params.iter().map(|param| json!(param)));
    }
    let page = &mut operations["get"]["responses"]["200"]["content"]["application/json"];
    page["schema"]["$ref"] = "#/components/schemas/StreamPage".into();
    operations
}

/// Adds the names in the path of a request about streams, and the headers of one that changes them.
fn add_names(method: &str, path: &str, operation: &mut Value, of_append: &[Value]) {
    let parameters = operation["parameters"].as_array_mut().unwrap();
    for (name, of) in [("name", "stream"), ("consumer", "consumer")] {
        if path.contains(&format!("{{{name}}}")) {
            let partition = if of == "stream" { "(:(0|[1-9][0-9]{0,2}))?" } else { "" };
            parameters.push(json!({
                "name": name, "in": "path", "required": true,
                "description": format!("The name of the {of}."),
                "schema": {"type": "string", "pattern": format!("^[A-Za-z0-9._-]{{1,249}}{partition}$")},
            }));
        }
    }
    for header in of_append.iter().filter(|_| method != "get") {
        if matches!(header["name"].as_str(), Some("Idempotency-Key" | "Forward"))
            && !parameters.contains(header)
        {
            parameters.push(header.clone());
        }
    }
}

fn document() -> Value {
    let mut document = serde_json::to_value(Handlers::openapi()).unwrap();
    document["info"] = json!({"title": "Tercet", "version": "1", "description": ABOUT});
    document["components"]["securitySchemes"] = json!({
        "token": {"type": "http", "scheme": "bearer", "bearerFormat": "JWT",
            "description": "What `tercet token --bearer` prints."},
        "password": {"type": "http", "scheme": "basic",
            "description": "The token as the password, with any name."},
        "certificate": {"type": "mutualTLS", "description": "A certificate of your own PKI."},
    });
    let paths = document["paths"].as_object_mut().unwrap();
    paths.insert(
        "/v1/streams/{name}/records".to_owned(),
        of_any_stream(paths["/v1/records"].clone()),
    );
    let of_append = paths["/v1/records"]["post"]["parameters"].as_array().unwrap().clone();
    for (path, operations) in paths.iter_mut() {
        for (method, operation) in operations.as_object_mut().unwrap() {
            let changes_queue =
                matches!(path.strip_prefix("/v1/queues/{queue}"), Some("" | "/ack" | "/reset"));
            if path.starts_with("/v1/streams") || path == "/v1/append" || changes_queue {
                add_names(method, path, operation, &of_append);
            }
            for name in
                ["topic", "group", "queue"].iter().filter(|it| path.contains(&format!("{{{it}}}")))
            {
                let parameters = operation.as_object_mut().unwrap().entry("parameters");
                parameters.or_insert(json!([])).as_array_mut().unwrap().push(json!({
                    "name": name, "in": "path", "required": true,
                    "description": format!("The name of the {name}."), "schema": {"type": "string"},
                }));
            }
            complete(method, path, operation);
        }
    }
    paths["/"]["post"] = paths["/RPC2"]["post"].clone();
    paths["/"]["post"]["operationId"] = "callXmlRpcAtRoot".into();
    document
}

#[test]
fn the_file_is_fresh() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/http/openapi.json");
    let text = format!("{:#}\n", document());
    if std::env::var_os("TERCET_UPDATE").is_some_and(|value| value == "1") {
        std::fs::write(path, &text).unwrap();
    }
    let is_fresh = std::fs::read_to_string(path).unwrap() == text;
    assert!(is_fresh, "openapi.json is stale: run TERCET_UPDATE=1 cargo test --lib openapi");
}
