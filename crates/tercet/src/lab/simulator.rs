//! The requests that the page makes of the simulator: the list of scenarios, and the run of a script.
//!
//! A request has only a script. A student's program comes from the command line, and no page can name
//! another.

use std::path::PathBuf;
use std::sync::Arc;

use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use serde_json::{Value, json};
use tercet_class::{Expectations, Program};
use tercet_lab::parse;
use tercet_lab::trace::{self, SimulateRequest};
use tokio::sync::Mutex;

use super::read_script;

/// The nodes and the first script of the page.
#[derive(Debug, Default)]
pub(crate) struct Simulator {
    /// The program that runs as every node. The lock keeps the number of its processes low.
    program: Option<(Program, Arc<Mutex<()>>)>,
    /// The script that the page opens first. It is read for each visit, as the program is started for
    /// each run: a student edits both meanwhile.
    file: Option<PathBuf>,
}

impl Simulator {
    pub(crate) fn new(program: Option<Program>, file: Option<PathBuf>) -> Self {
        Self { program: program.map(|program| (program, Arc::default())), file }
    }

    pub(crate) fn routes(self) -> Router {
        let routes = Router::new().route("/v1/scenarios", get(scenarios));
        routes.route("/v1/simulate", post(simulate)).with_state(Arc::new(self))
    }

    fn answer(&self, request: &[u8]) -> Result<String, String> {
        let Some((program, _)) = &self.program else { return trace::answer(request) };
        let SimulateRequest { script, seed } =
            serde_json::from_slice(request).map_err(|error| error.to_string())?;
        Ok(trace::to_text(&program.trace(&script, seed, Expectations::Advisory)))
    }
}

async fn scenarios(State(simulator): State<Arc<Simulator>>) -> Response {
    if simulator.program.is_none() && simulator.file.is_none() {
        // These are the very bytes that the WebAssembly module gives.
        return ([(header::CONTENT_TYPE, "application/json")], trace::scenarios()).into_response();
    }
    let mut listed: Vec<Value> = serde_json::from_str(&trace::scenarios()).expect("it is a list");
    if simulator.program.is_some() {
        let names: Vec<&str> = tercet_class::scenarios().map(|scenario| scenario.name).collect();
        listed.retain(|scenario| names.iter().any(|name| scenario["name"] == *name));
    }
    if let Some(path) = &simulator.file {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let text =
            read_script(path).unwrap_or_else(|error| format!("say {}", json!(error.to_string())));
        let title = parse(&text).map(|script| script.header.title).unwrap_or_default();
        let title = if title.is_empty() { &*name } else { &title };
        listed.insert(0, json!({"name": name, "title": title, "theme": "Your file", "text": text, "opened": true}));
    }
    axum::Json(listed).into_response()
}

async fn simulate(State(simulator): State<Arc<Simulator>>, request: Bytes) -> Response {
    let turn = match &simulator.program {
        Some((_, lock)) => Some(Arc::clone(lock).lock_owned().await),
        None => None,
    };
    let run = move || {
        let _turn = turn;
        simulator.answer(&request)
    };
    match tokio::task::spawn_blocking(run).await {
        Ok(Ok(trace)) => ([(header::CONTENT_TYPE, "application/jsonl")], trace).into_response(),
        Ok(Err(why)) => (StatusCode::BAD_REQUEST, format!("{why}\n")).into_response(),
        Err(error) => {
            let why = format!("the simulator stopped: {error}\n");
            (StatusCode::INTERNAL_SERVER_ERROR, why).into_response()
        }
    }
}
