//! `tercet node`: runs one node of a lab class. Each node has a window, or a machine, of its own.
//!
//! It is `tercet serve` with the settings of a class: the lab, the classic sentences, and a speed
//! that a person can follow. Only the client addresses are given. Everything else follows from them.

use std::net::ToSocketAddrs as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tercet_class::shell_word;
use tercet_client::explain::Report;
use tercet_replica::Identity;
use tercet_server::config::is_local;

use super::args::NodeArgs;
use crate::cli::discovery::{DEFAULT_NODES, LAB_TOKEN, NODES};
use crate::output::{self, Failure};
use crate::serve;
use crate::serve::advice::Place;
use crate::serve::args::ServeArgs;

/// The interval between heartbeats at which a person can follow what happens.
pub(crate) const HEARTBEAT: Duration = Duration::from_millis(300);
/// The shortest and the longest election timeout at that speed.
pub(crate) const ELECTION: (Duration, Duration) =
    (Duration::from_millis(900), Duration::from_millis(1800));
/// The distance between a node's port for clients and its port for peers, as in `tercet dev`.
const PEER_PORT: u16 = 100;

pub(crate) fn run(
    args: &NodeArgs,
    log: Option<&str>,
    log_json: bool,
    json: bool,
) -> anyhow::Result<u8> {
    let settings = settings(args).map_err(|why| Failure::new(2, why))?;
    // Each machine would make up a secret of its own, and the nodes would refuse each other.
    let is_on_network = !args.nodes.iter().all(|address| is_local(address));
    if is_on_network && tercet_text::variable(LAB_TOKEN).is_ok_and(|secret| secret.is_none()) {
        let why = format!(
            "on a network, the nodes need the lab's secret: set {LAB_TOKEN} to the same 8 characters \
             or more in every window"
        );
        return Err(Failure::new(2, why).into());
    }
    let flags = node_flag(&args.nodes, &known_nodes());
    if !json {
        output::line(format!("Ctrl-C stops this node. In one more window: tercet sh{flags}"))?;
    }
    let place = if args.nodes.len() < 3 { Place::Elsewhere } else { Place::Window(flags) };
    serve::run(&settings, place, log, log_json, json)
}

/// Returns the settings of the node for `tercet serve`.
fn settings(args: &NodeArgs) -> Result<ServeArgs, String> {
    let NodeArgs { id, nodes, .. } = args;
    let own = usize::from(*id).checked_sub(1).and_then(|at| nodes.get(at)).ok_or_else(|| {
        format!("there is no node {id}: --node or TERCET_NODES has {} addresses", nodes.len())
    })?;
    let listen = own.to_socket_addrs().ok().and_then(|mut found| found.next());
    let listen = listen.ok_or_else(|| format!("\"{own}\" is not an address of this machine"))?;
    let peers = (1..).zip(nodes).map(|(id, client)| Ok((id, peer_of(client)?)));
    Ok(ServeArgs {
        id: Some(*id),
        data: Some(args.dir.join(format!("n{id}"))),
        cluster: Some(peers.collect::<Result<_, String>>()?),
        listen: Some(listen),
        advertise: Some(own.clone()),
        origins: nodes.iter().map(|client| format!("http://{client}")).collect(),
        is_of_class: true,
        heartbeat: Some(HEARTBEAT),
        election: Some(ELECTION),
        segment: Some(1 << 20),
        classic: true,
        show_heartbeats: args.show_heartbeats,
        lab: true,
        lab_profile: args.profile.clone(),
        ..ServeArgs::default()
    })
}

/// Returns the command that starts a node again on its own data, with the settings of the nodes that
/// run. `data` is its directory, if the node has reported it.
///
/// There is no command if the directory is not known. In any other, the node would begin with an
/// empty log.
pub(crate) fn node_command(id: u8, data: Option<&str>, reports: &[Report]) -> Option<String> {
    let data = data.map(PathBuf::from).or_else(|| beside_the_others(id, reports))?;
    command(id, &data, reports, &known_nodes())
}

/// Returns the directory of a node, if it is next to those of all running nodes, and of their cluster.
fn beside_the_others(id: u8, reports: &[Report]) -> Option<PathBuf> {
    let mut running = reports.iter().filter_map(|(_, status)| status.as_ref().ok());
    let first = running.next()?;
    let dir = Path::new(&first.data).parent()?;
    let data = dir.join(format!("n{id}"));
    let cluster = Identity::load_from(&data).ok()?.cluster_id?;
    let is_shared = running.all(|other| Path::new(&other.data).parent() == Some(dir));
    (is_shared && format!("{cluster:032x}") == first.cluster_id).then_some(data)
}

/// `known` are the addresses that a command has without `--node`.
fn command(id: u8, data: &Path, reports: &[Report], known: &str) -> Option<String> {
    // A directory with another name is not one of `tercet node`.
    let dir = data.parent().filter(|_| data.ends_with(format!("n{id}")))?;
    let addresses: Vec<String> = reports.iter().map(|(address, _)| address.clone()).collect();
    let mut command = format!("tercet node {id}{}", node_flag(&addresses, known));
    if dir != std::path::absolute("tercet-data").unwrap_or_default() {
        command.push_str(&format!(" --dir {}", shell_word(&dir.to_string_lossy())));
    }
    if reports.iter().any(|(_, status)| status.as_ref().is_ok_and(|it| it.profile == "paper")) {
        command.push_str(" --profile paper");
    }
    Some(command)
}

/// Returns the addresses that a command has without `--node`.
fn known_nodes() -> String {
    tercet_text::variable(NODES).ok().flatten().unwrap_or_else(|| DEFAULT_NODES.to_owned())
}

/// Returns the flag by which a command finds these nodes, after a space. It is empty if they are known.
fn node_flag(addresses: &[String], known: &str) -> String {
    if known.split(',').map(str::trim).eq(addresses.iter().map(String::as_str)) {
        return String::new();
    }
    format!(" --node {}", shell_word(&addresses.join(",")))
}

/// Returns the address at which the other nodes reach a node.
fn peer_of(client: &str) -> Result<String, String> {
    let split = client
        .rsplit_once(':')
        .and_then(|(host, port)| Some((host, port.parse::<u16>().ok()?.checked_add(PEER_PORT)?)));
    let (host, port) = split.ok_or_else(|| {
        format!("\"{client}\" is not an address with a port, such as 10.0.0.1:7101")
    })?;
    Ok(format!("{host}:{port}"))
}

#[cfg(test)]
mod tests {
    use tercet_client::v1::StatusResponse;

    use super::*;
    use crate::cli::Args;
    use crate::cli::command::Command;
    use crate::config::server_config;

    fn args(id: u8, nodes: &[&str]) -> NodeArgs {
        NodeArgs {
            id,
            nodes: nodes.iter().map(|node| (*node).to_owned()).collect(),
            dir: PathBuf::from("data"),
            profile: "paper".to_owned(),
            show_heartbeats: false,
        }
    }

    #[test]
    fn three_addresses_are_enough() {
        let nodes = ["10.0.0.1:7101", "127.0.0.1:7102", "10.0.0.3:7101"];
        let settings = settings(&args(2, &nodes)).unwrap();
        assert!(settings.lab && settings.classic && !settings.insecure);
        assert_eq!(settings.data, Some(PathBuf::from("data/n2")));
        // With the lab, this would create its token in the user's home directory.
        let config = server_config(&ServeArgs { lab: false, ..settings }).unwrap();
        assert_eq!(config.listen.to_string(), "127.0.0.1:7102");
        let peers: Vec<&str> = config.members.values().map(String::as_str).collect();
        assert_eq!(peers, ["10.0.0.1:7201", "127.0.0.1:7202", "10.0.0.3:7201"]);
    }

    #[test]
    fn a_hint_keeps_the_settings_in_use() {
        let hint = |other: &str, data: &Path, profile: &str| {
            let status = StatusResponse { profile: profile.to_owned(), ..Default::default() };
            let reports = [("a:1".into(), Err(String::new())), (other.into(), Ok(status))];
            command(1, data, &reports, "a:1,a:2").unwrap_or_default()
        };
        let (usual, own) =
            (std::path::absolute("./tercet-data/n1").unwrap(), Path::new("/my lab/n1"));
        assert_eq!(hint("a:2", &usual, "modern"), "tercet node 1");
        assert_eq!(hint("a:2", own, "paper"), "tercet node 1 --dir '/my lab' --profile paper");
        assert_eq!(hint("b:1", &usual, "modern"), "tercet node 1 --node a:1,b:1");
        assert_eq!(hint("a:2", Path::new("/var/lib/tercet"), "modern"), "");
    }

    #[test]
    fn a_hint_never_names_the_folder_of_another_node() {
        let status = StatusResponse { data: "/two/n2".to_owned(), ..Default::default() };
        let reports = [("a:1".into(), Err(String::new())), ("a:2".into(), Ok(status))];
        assert_eq!(node_command(1, None, &reports), None);
        assert!(node_command(1, Some("/one/n1"), &reports).unwrap().ends_with(" --dir /one"));
    }

    #[test]
    fn a_node_has_the_name_that_its_window_uses() {
        for name in ["2", "n2", "node2"] {
            let args = Args::read(&["tercet", "node", name].map(Into::into)).unwrap();
            assert!(matches!(args.command, Command::Node(NodeArgs { id: 2, .. })), "{name}");
        }
    }

    #[test]
    fn wrong_addresses_are_refused() {
        let error = |id, nodes: &[&str]| settings(&args(id, nodes)).unwrap_err();
        assert!(error(4, &["127.0.0.1:1"]).contains("there is no node 4"));
        assert!(error(0, &["127.0.0.1:1"]).contains("there is no node 0"));
        assert!(error(1, &["127.0.0.1:1", "10.0.0.2"]).contains("10.0.0.2"));
        assert!(error(1, &["127.0.0.1"]).contains("127.0.0.1"));
    }
}
