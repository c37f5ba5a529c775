//! `tercet dev --temp`: a cluster for a test in any language. It takes free ports and a temporary directory,
//! so many can run at once. It ends when its standard input closes, which happens however its parent ends.

use anyhow::Context as _;
use serde_json::json;
use tercet_cluster::{Plan, Processes};

use super::args::DevArgs;
use super::{announce, on_signal, prompt};
use crate::config::ClusterFile;
use crate::output::{self, Failure};
use crate::page::serve_nodes;
use crate::serve::advice::{NodeLogs, Place};
use crate::shell::{self, BlockingClient, Mode, Voice};

pub(super) fn run(args: &DevArgs, json: bool) -> anyhow::Result<u8> {
    let temp = tempfile::Builder::new().prefix("tercet-dev-").tempdir();
    let temp = temp.context("no temporary directory can be made: set TMPDIR")?;
    let dir = temp.path().to_owned();
    on_signal(move |code| {
        tercet_cluster::end_all();
        // `exit` runs no destructor, and nobody is left to hear of an error.
        let _ = std::fs::remove_dir_all(dir);
        std::process::exit(code);
    })?;
    let program = std::env::current_exe().context("this program cannot be found again")?;
    let plan = Plan::on_free_ports(program, temp.path().to_owned(), args.nodes.into())?;
    let mut processes = Processes::new(plan.with_kafka(&[])?)?;
    // The nodes inherit this variable.
    let path = std::env::var_os("TERCET_CONFIG");
    // A node reports what is wrong with the file.
    let file = path.and_then(|path| ClusterFile::read(path.as_ref()).ok());
    let access = file.and_then(|file| file.token_access("dev"));
    let client = BlockingClient::with_access(processes.addresses(), access.as_ref())?;
    let logs = NodeLogs::new(processes.dir(), Place::Elsewhere);
    processes.start_all()?;
    // The usual port of the page may be reserved for a node of another cluster.
    let (page, _) =
        serve_nodes(processes.addresses(), access.as_ref(), false, (Some(0), args.open))?;
    let leader = client.runtime.block_on(announce(&mut processes, &client.api, &page, json));
    let leader =
        leader.context("the temporary cluster did not start, and its files are deleted")?;
    let leader = leader.ok_or_else(|| Failure::new(3, "the cluster has not started"))?;
    let addresses = json!({
        "url": format!("tercet://{}", processes.addresses().join(",")),
        "nodes": processes.addresses(),
        "bootstrap_servers": processes.kafka_addresses().join(","),
        "page": page,
        "dir": temp.path().to_string_lossy(),
        "leader": leader,
    });
    let voice = Voice::new(if json { Mode::Keep } else { Mode::Print }, json);
    // Dropping the world kills the nodes, before their directory goes.
    let mut world = shell::Plain::new(client, Some(processes), voice.clone());
    if !json {
        return prompt(&mut world, voice, &temp.path().join(".history"), Some(logs));
    }
    output::line(addresses.to_string())?;
    shell::answer_lines(&mut world, &voice).map(|()| 0)
}
