//! Makes `openapi.json` from the routes, their handlers and their types. The file is checked in, so
//! that only the tests build the generator.

pub(super) mod errors;

use serde_json::{Value, json};
use utoipa::{IntoParams as _, OpenApi};

use super::access::Requirement;
use super::http_routes::{self, HttpRoute};
use crate::http::{json, records, trim};
use crate::net::problem::ProblemJson;

const ABOUT: &str = "A replicated log. Every error is `application/problem+json`, and says in \
    `outcome` whether the request may have taken effect. A cluster with a secret takes requests only \
    with TLS and a token or a certificate; one without a secret needs neither. \
    A JSON answer with the header `Tercet-Warning` has the same texts in a further field, `warnings`.";

/// The types that no handler names.
#[derive(OpenApi)]
#[openapi(components(schemas(ProblemJson, json::StreamPage)))]
struct OtherTypes;

/// Adds what a handler does not know of: the errors and the right of its route.
fn complete(route: &HttpRoute, operation: &mut Value) {
    let path = route.path;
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
    for (status, reasons) in (route.errors)().by_status() {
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
    let ways = |rights: &[String]| json!([{"token": rights}, {"password": rights}, {"certificate": rights}, {}]);
    operation["security"] = match route.need {
        Requirement::Nothing => json!([]),
        Requirement::Name | Requirement::ReadOrAppend | Requirement::AnyChange => ways(&[]),
        Requirement::Right(right) | Requirement::OfStream(right) | Requirement::OfAny(right) => {
            ways(&[right.to_string()])
        }
    };
    // The tags would be the names of Rust's modules.
    operation.as_object_mut().unwrap().remove("tags");
}

/// Adapts an operation of `/v1/records` to `/v1/streams/{name}/records`, which has the same handler.
fn adapt_to_any_stream(method: &str, operation: &mut Value) {
    let (id, params) = match method {
        "get" => ("readStreamRecords", records::StreamReadParams::into_params(|| None)),
        "post" => ("appendStreamRecords", records::StreamSubmitParams::into_params(|| None)),
        _ => ("trimStreamRecords", trim::StreamTrimParams::into_params(|| None)),
    };
    operation["operationId"] = id.into();
    let summary = format!("{}, in a stream", operation["summary"].as_str().unwrap());
    operation["summary"] = summary.into();
    let parameters = operation["parameters"].as_array_mut().unwrap();
    parameters.extend(params.iter().map(|param| json!(param)));
    if method == "get" {
        let page = &mut operation["responses"]["200"]["content"]["application/json"];
        page["schema"]["$ref"] = "#/components/schemas/StreamPage".into();
    }
}

/// Returns what the comment and the types of its handler say of a route.
fn operation_of_handler(route: &HttpRoute) -> Value {
    let mut described = serde_json::to_value((route.describe)()).unwrap();
    // The generator demands a path in the handler's attribute, which leaves it empty.
    let operation = described["paths"][""][route.method.to_lowercase()].take();
    assert!(operation.is_object(), "the handler of {} names another method or a path", route.path);
    operation
}

/// Describes a route. `of_append` has the parameters of `POST /v1/records`, some of whose headers
/// other routes take, too.
fn operation_of(route: &HttpRoute, of_append: &[Value]) -> Value {
    let method = route.method.to_lowercase();
    let path = route.path;
    let mut operation = operation_of_handler(route);
    if path == "/v1/streams/{name}/records" {
        adapt_to_any_stream(&method, &mut operation);
    }
    if path == "/" && method == "post" {
        operation["operationId"] = "callXmlRpcAtRoot".into();
    }
    let changes_queue =
        matches!(path.strip_prefix("/v1/queues/{queue}"), Some("" | "/ack" | "/reset"));
    if path.starts_with("/v1/streams") || path == "/v1/append" || changes_queue {
        add_names(&method, path, &mut operation, of_append);
    }
    for name in ["topic", "group", "queue"] {
        if path.contains(&format!("{{{name}}}")) {
            let parameters = operation.as_object_mut().unwrap().entry("parameters");
            parameters.or_insert(json!([])).as_array_mut().unwrap().push(json!({
                "name": name, "in": "path", "required": true,
                "description": format!("The name of the {name}."), "schema": {"type": "string"},
            }));
        }
    }
    complete(route, &mut operation);
    operation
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
    let mut with_types = OtherTypes::openapi();
    for route in http_routes::all() {
        with_types.merge((route.describe)());
    }
    let mut document = serde_json::to_value(with_types).unwrap();
    document["info"] = json!({"title": "Tercet", "version": "1", "description": ABOUT});
    document["components"]["securitySchemes"] = json!({
        "token": {"type": "http", "scheme": "bearer", "bearerFormat": "JWT",
            "description": "What `tercet token --bearer` prints."},
        "password": {"type": "http", "scheme": "basic",
            "description": "The token as the password, with any name."},
        "certificate": {"type": "mutualTLS", "description": "A certificate of your own PKI."},
    });
    let is_append = |route: &&HttpRoute| route.method == "POST" && route.path == "/v1/records";
    let append = operation_of_handler(http_routes::all().find(is_append).unwrap());
    let of_append = append["parameters"].as_array().unwrap();
    document["paths"] = json!({});
    for route in http_routes::all() {
        document["paths"][route.path][route.method.to_lowercase()] = operation_of(route, of_append);
    }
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
