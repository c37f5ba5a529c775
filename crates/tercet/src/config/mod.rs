//! The configuration of a node. Flags override the environment, the environment overrides the file,
//! and the file overrides the defaults. (The argument parser reads the environment.)

mod cluster_file;
mod file;
mod kafka;
pub(crate) mod own_address;
mod paths;
pub(crate) mod toml_file;
mod values;

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use tercet_raft::Profile;
use tercet_server::{LabConfig, Retention, Security, ServerConfig, ServerOptions};

use self::file::{File, Member, Ports};
use self::own_address::{instead_of, members_here};
use self::toml_file::{Report, parse_toml};
use crate::output::Failure;
use crate::serve::args::ServeArgs;
pub(crate) use cluster_file::ClusterFile;
pub(crate) use values::{
    parse_address, parse_cluster, parse_cluster_id, parse_listen, parse_listener, parse_node,
    parse_number, parse_offsets_retention, parse_partitions, parse_range, parse_retention_age,
    parse_retention_records, parse_retention_size, parse_timeout,
};

/// The address for clients if neither the flags nor the file have one.
const LISTEN_DEFAULT: ([u8; 4], u16) = ([127, 0, 0, 1], 7100);

/// Finds the member whose address belongs to this machine.
///
/// # Errors
/// Returns a sentence if that is not exactly one.
fn member_here(members: &BTreeMap<u8, String>) -> Result<u8, String> {
    let found = match &members_here(members)[..] {
        [id] => return Ok(*id),
        _ if members.is_empty() => String::new(),
        [] => "No member has an address of this machine. ".to_owned(),
        several => {
            let names: Vec<String> = several.iter().map(|id| format!("n{id}")).collect();
            format!("{} all have an address of this machine. ", names.join(", "))
        }
    };
    Err(format!("which node is this? {found}Say --id 1, or id = 1 under [node] in the file"))
}

fn lab_config(args: &ServeArgs) -> Result<LabConfig, String> {
    Ok(LabConfig {
        profile: if args.lab_profile == "paper" { Profile::Paper } else { Profile::Modern },
        rules: tercet_server::broken_rules(&args.lab_broken_rules)?,
        timers_frozen: args.lab_frozen_timers,
        gate: args.lab_gate.iter().map(|rule| rule.parse()).collect::<Result<_, _>>()?,
        token: tercet_cluster::lab_token().map_err(|error| error.to_string())?,
    })
}

/// Reads the text of a configuration file.
fn text_of(path: &Path) -> Result<String, Failure> {
    let content = tercet_text::read_file(path, toml_file::BYTES_MAX).map(join_pasted);
    content.map_err(|why| Failure::new(2, why))
}

/// Renames a second `[cluster]` that begins with the id. The output of `members --toml` does, and it is
/// appended to files that have that table, which TOML does not allow twice.
fn join_pasted(mut content: String) -> String {
    const HEADER: &str = "[cluster]";
    let headers = content.lines().filter(|line| line.trim_start().starts_with(HEADER)).count();
    if let Some(at) = content.rfind("[cluster]\nid = ").filter(|_| headers > 1) {
        content.replace_range(at..at + HEADER.len(), "[cluster.pasted]");
    }
    content
}

/// Parses the text of a configuration file, and begins the report on its settings.
fn parse<'a>(content: &'a str, path: Option<&Path>) -> Result<(File, Report<'a>), Failure> {
    let file: File = parse_toml(content).map_err(|why| {
        let place = path.map_or(String::new(), |path| format!("{}:", path.display()));
        Failure::new(2, format!("{place}{why}"))
    })?;
    let mut report = Report::new(content);
    if let Some(path) = path.filter(|_| !file.cluster.secret.is_empty())
        // A mounted secret often belongs to root, and is shared by a group.
&& has_permissions(path, 0o007)
    {
        let why = format!("other users can read this secret: chmod 600 {}", path.display());
        report.add(&["cluster.secret"], why);
    }
    Ok((file, report))
}

/// Returns the configuration of a node from the flags, the file and the defaults.
///
/// # Errors
/// Names the first value that cannot be read, or else all that is wrong with the settings. Each error has
/// its line in the file.
pub(crate) fn server_config(args: &ServeArgs) -> anyhow::Result<ServerConfig> {
    with_warnings(args).map(|(config, ..)| config)
}

/// Returns whether the node's number is not given, and no member has an address of this machine yet.
pub(crate) fn awaits_member(args: &ServeArgs) -> bool {
    let content = args.config.as_deref().and_then(|path| text_of(path).ok()).unwrap_or_default();
    let Ok((file, report)) = parse(&content, args.config.as_deref()) else { return false };
    let listed = file.cluster.node.into_iter().map(|member| (*member.id.get_ref(), member.peer));
    let members = args.cluster.clone().unwrap_or_else(|| listed.collect());
    args.id.or(file.node.id).is_none()
        && report.finish(None).is_ok()
        && !members.is_empty()
        && members_here(&members).is_empty()
}

/// Does the same as [`server_config`], and also returns the further settings and what the operator may
/// not expect.
pub(crate) fn with_warnings(
    args: &ServeArgs,
) -> anyhow::Result<(ServerConfig, ServerOptions, Vec<String>)> {
    let path = args.config.as_deref();
    let content = path.map_or(Ok(String::new()), text_of)?;
    let (file, mut report) = parse(&content, path)?;
    let mut warnings = Vec::new();
    let mut options = options(args, &file, &mut report);
    let kafka_addresses = file.cluster.kafka_addresses();
    let config = combine(args, file, &mut report, &mut warnings);
    if let Some(address) = kafka_addresses.get(&config.node).filter(|_| args.cluster.is_none()) {
        kafka::listen_at(address, &config, &mut options);
    }
    for mistake in config.check().into_iter().chain(options.check(&config)) {
        report.add(mistake.settings, mistake.why);
    }
    report.finish(path).map_err(|why| Failure::new(2, why))?;
    Ok((config, options, warnings))
}

/// Returns the contents of a configuration file and of the files that it names, to notice a change.
pub(crate) fn contents(path: &Path) -> Vec<Vec<u8>> {
    let content = text_of(path).unwrap_or_default();
    let file: File = parse_toml(&content).unwrap_or_default();
    let named = file.tls.paths(Some(path)).into_iter().flatten();
    named
        .map(|path| tercet_text::read_bytes(&path, 4 << 20).unwrap_or_default())
        .chain([content.into_bytes()])
        .collect()
}

/// Returns whether a file has one of these permission bits.
fn has_permissions(path: &Path, bits: u32) -> bool {
    std::fs::metadata(path).is_ok_and(|metadata| metadata.is_file() && metadata.mode() & bits != 0)
}

/// Returns the settings that [`ServerConfig`] has no fields for.
fn options(args: &ServeArgs, file: &File, report: &mut Report<'_>) -> ServerOptions {
    let (id, pasted) = (file.cluster.id, file.cluster.pasted.id);
    if id.zip(pasted).is_some_and(|(id, pasted)| id != pasted) {
        report.add(
            &["cluster.id"],
            "the file has two different ids of a cluster: take one out".to_owned(),
        );
    }
    let mut options = ServerOptions::default();
    options.cluster_id = args.cluster_id.or(id).or(pasted);
    options.forms_unasked = Some(args.stop_with_stdin || args.is_of_class);
    options.kafka_listen =
        report.pick("node.kafka_listen", args.kafka_listen, file.node.kafka_listen);
    let advertised = file.node.kafka_advertise.clone();
    options.kafka_advertise =
        report.pick("node.kafka_advertise", args.kafka_advertise.clone(), advertised);
    options.kafka = kafka::options(args, &file.kafka, report);
    options.kafka.shared =
        report.pick("node.kafka_shared", args.kafka_shared, file.node.kafka_shared) == Some(true);
    options.kafka.enforce_value_limit = file.limits.value.is_some();
    options
}

/// Puts the flags, the file and the defaults together. Adds to the report what is missing.
fn combine(
    args: &ServeArgs,
    file: File,
    report: &mut Report<'_>,
    warnings: &mut Vec<String>,
) -> ServerConfig {
    let tls = file.tls;
    let pki = tls.pki(args.config.as_deref()).unwrap_or_else(|why| {
        report.add(&["tls.cert", "tls.key", "tls.ca"], why);
        None
    });
    if file.cluster.secret.is_empty() && report.has("cluster.secret") {
        warnings.push("cluster.secret is an empty list, so this node has no secret".to_owned());
    }
    if tls.ports != Ports::Both && tls.cert.is_none() {
        warnings.push("tls.ports has no effect without tls.cert".to_owned());
    }
    let security = Security {
        secrets: file.cluster.secret,
        client_pki: pki.clone().filter(|_| tls.ports != Ports::Peer),
        peer_pki: pki.filter(|_| tls.ports != Ports::Client),
        accept_plain: tls.accept_plain,
    };
    let mut origins = if args.origins.is_empty() { file.api.origins } else { args.origins.clone() };
    let (mut members, mut clients) = (BTreeMap::new(), BTreeMap::new());
    let listed = if args.cluster.is_none() { file.cluster.node } else { Vec::new() };
    for Member { id, peer, client, .. } in listed {
        if let Some(client) = client {
            // The web page of each node may send requests to the other nodes.
            let scheme = if security.covers_clients() { "https" } else { "http" };
            origins.push(format!("{scheme}://{client}"));
            clients.insert(*id.get_ref(), client);
        }
        if members.insert(*id.get_ref(), peer).is_some() {
            let why = format!("node {} is listed twice under [[cluster.node]]", id.get_ref());
            report.add_at(id.span().start, "cluster.node", why);
        }
    }
    let members = report.pick("cluster.node", args.cluster.clone(), Some(members));
    let members = members.unwrap_or_default();
    // This node's own entry may be one that a second with its number has replaced.
    let is_incomplete = report.is_unknown("cluster.node");
    if members.is_empty() {
        let why = "which nodes are there? Say --cluster 1=host1:7201,2=host2:7201,3=host3:7201, or \
                   list them under [[cluster.node]] in the file";
        report.missing("cluster.node", why);
    }
    let id = report.pick("node.id", args.id, file.node.id);
    let id = id.map_or_else(|| member_here(&members), Ok).unwrap_or_else(|why| {
        if !is_incomplete {
            report.missing("node.id", &why);
        }
        1
    });
    let next_to = |path: &PathBuf| path.with_extension("data").join(format!("n{id}"));
    let data = report.pick("node.data", args.data.clone(), file.node.data);
    let written_in = args.config.as_deref().filter(|_| args.data.is_none());
    let data = data.map(|path| match paths::data_dir(&path, written_in) {
        Ok((dir, warning)) => {
            warnings.extend(warning);
            dir
        }
        Err(why) => {
            report.add(&["node.data"], why);
            path
        }
    });
    let data = data.or_else(|| args.config.as_ref().map(next_to));
    let data = data.unwrap_or_else(|| {
        let why = "where is the data? Say --data DIR, or data = \"DIR\" under [node] in the file";
        report.missing("node.data", why);
        PathBuf::new()
    });
    let insecure = args.insecure || file.node.insecure.unwrap_or(false);
    // Without one of these, the port is open to this machine only.
    let is_guarded = insecure || security.covers_clients();
    let advertised = clients.remove(&id);
    let mut instead = |address: Option<&String>, is_guarded: bool| {
        let others = members.iter().filter(|(other, _)| **other != id).map(|(_, other)| &**other);
        let (all, warning) = instead_of(address.filter(|_| is_guarded)?, others)?;
        warnings.push(warning);
        Some(all)
    };
    let peer_listen = args.peer_listen.or(file.node.peer_listen);
    let peer_listen =
        peer_listen.or_else(|| instead(members.get(&id), insecure || security.covers_peers()));
    let listen = report.pick("node.listen", args.listen, file.node.listen);
    let listen = listen.or_else(|| instead(advertised.as_ref(), is_guarded)).unwrap_or_else(|| {
        let Some(client) = &advertised else {
            if !clients.is_empty() {
                warnings.push(format!(
                    "the entry of node {id} has no client address, so only this machine can use it, at \
                     127.0.0.1:7100: add client = \"HOST:PORT\""
                ));
            }
            return LISTEN_DEFAULT.into();
        };
        let port = client.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
        let usable = parse_listen(client).ok().filter(|own| is_guarded || own.ip().is_loopback());
        usable.unwrap_or_else(|| (LISTEN_DEFAULT.0, port.unwrap_or(LISTEN_DEFAULT.1)).into())
    });

    let mut config = ServerConfig::new(id, members, data, listen);
    if let Some(name) = report.pick("cluster.name", args.cluster_name.clone(), file.cluster.name) {
        // A directory belongs to the name as it is, so it cannot be cleaned here.
        if name.contains(char::is_control) || name.trim() != name {
            warnings
                .push(format!("the cluster's name {name:?} has a space or a control character"));
        }
        config.cluster_name = name;
    }
    config.advertise =
        report.pick("node.advertise", args.advertise.clone(), file.node.advertise).or(advertised);
    config.peer_listen = peer_listen;
    config.insecure = insecure;
    config.security = security;
    config.origins = origins;
    if let Some(time) = report.pick("node.busy_poll", args.busy_poll, file.node.busy_poll) {
        config.busy_poll = time;
    }
    if let Some(time) = report.pick("timing.heartbeat", args.heartbeat, file.timing.heartbeat) {
        config.timing.heartbeat = time;
    }
    if let Some(range) = report.pick("timing.election", args.election, file.timing.election) {
        (config.timing.election_min, config.timing.election_max) = range;
    }
    if let Some(segment) = args.segment.or(file.storage.segment) {
        let (bytes, warning) = values::segment_in_range(segment);
        config.segment_bytes = bytes;
        warnings.extend(warning);
    }
    if let Some(reserve) = args.disk_reserve.or(file.storage.disk_reserve) {
        config.disk_reserve_bytes = reserve;
    }
    config.retention = Retention {
        age: args.retention_age.or(file.retention.age),
        bytes: report.pick("retention.size", args.retention_size, file.retention.size),
        records: args.retention_records.or(file.retention.records),
    };
    if args.lab {
        config.lab = lab_config(args).map_err(|why| report.add(&[], why)).ok();
    }
    let limits = &mut config.limits;
    let to_usize = |n: u64| usize::try_from(n).unwrap_or(usize::MAX);
    limits.value_bytes_max = file.limits.value.map_or(limits.value_bytes_max, to_usize);
    limits.request_bytes_max = file.limits.request.map_or(limits.request_bytes_max, to_usize);
    limits.inflight_bytes_max = file.limits.inflight.map_or(limits.inflight_bytes_max, to_usize);
    limits.key_memory_bytes = file.limits.keys.map_or(limits.key_memory_bytes, to_usize);
    limits.request_records_max = file.limits.records.map_or(limits.request_records_max, to_usize);
    limits.connections_max = file.limits.connections.map_or(limits.connections_max, to_usize);
    limits.deadline_default = file.limits.deadline.unwrap_or(limits.deadline_default);
    let sizes = [
        ("limits.value", file.limits.value),
        ("limits.request", file.limits.request),
        ("limits.inflight", file.limits.inflight),
        ("limits.keys", file.limits.keys),
        ("storage.disk_reserve", args.disk_reserve.or(file.storage.disk_reserve)),
    ];
    for (key, size) in sizes {
        if let Some(bytes @ 1..=1000) = size {
            warnings.push(format!(
                "{key} is only {bytes} bytes: is its unit missing, as in {bytes}MiB?"
            ));
        }
    }
    config
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;
    use std::time::Duration;

    use tercet_server::Secret;

    use super::*;

    pub(super) const FILE: &str = r#"
[cluster]
name = "demo"
[[cluster.node]]
id = 1
peer = "127.0.0.1:7201"
client = "127.0.0.1:7101"
[[cluster.node]]
id = 2
peer = "127.0.0.1:7202"
[[cluster.node]]
id = 3
peer = "127.0.0.1:7203"
[node]
id = 1
data = "/tmp/n1"
listen = "127.0.0.1:7101"
busy_poll = "20us"
[timing]
heartbeat = "20ms"
election = "100ms..200ms"
[limits]
value = "64KiB"
[api]
origins = ["https://app.example"]
[retention]
age = "7d"
size = "10GiB"
"#;

    fn with_file(content: &str, args: ServeArgs) -> anyhow::Result<ServerConfig> {
        all_of(content, args).map(|(config, ..)| config)
    }

    pub(super) fn all_of(
        content: &str,
        args: ServeArgs,
    ) -> anyhow::Result<(ServerConfig, ServerOptions, Vec<String>)> {
        let file = tempfile::Builder::new().suffix(".toml").tempfile().unwrap();
        std::fs::write(file.path(), content).unwrap();
        with_warnings(&ServeArgs { config: Some(file.path().to_owned()), ..args })
    }

    #[test]
    fn a_removed_key_is_refused_like_any_unknown_one() {
        for (table, key, value) in [("node", "api_threads", "4"), ("api", "unpack_json", "true")] {
            let header = format!("[{table}]\n");
            let file = FILE.replace(&header, &format!("{header}{key} = {value}\n"));
            let error = all_of(&file, ServeArgs::default()).unwrap_err().to_string();
            assert!(error.contains(&format!("unknown field `{key}`, expected")), "{error}");
        }
    }

    #[test]
    fn the_id_may_stand_in_the_table_or_be_appended_with_the_members() {
        let line = |id: u8| format!("[cluster]\nid = \"{id:032x}\"\n");
        let id_of = |text: &str| {
            all_of(text, ServeArgs::default()).map(|(_, options, _)| options.cluster_id)
        };
        let inside = FILE.replace("[cluster]\n", &line(7));
        for text in
            [inside.clone(), format!("{FILE}\n{}", line(7)), format!("{inside}\n{}", line(7))]
        {
            assert_eq!(id_of(&text).unwrap(), Some(7), "{text}");
        }
        let error = |text: &str| id_of(text).unwrap_err().to_string();
        assert!(error(&format!("{inside}\n{}", line(8))).contains("two different ids"));
        assert!(error(&inside.replace("0007", "7")).contains("32 hex digits"));
    }

    #[test]
    fn flags_go_before_the_file() {
        let config = with_file(FILE, ServeArgs::default()).unwrap();
        assert_eq!((config.node, config.cluster_name.as_str()), (1, "demo"));
        assert_eq!(config.timing.election_max, Duration::from_millis(200));
        assert_eq!(config.limits.value_bytes_max, 65536);
        assert_eq!(config.busy_poll, Duration::from_micros(20));
        let week = Some(Duration::from_hours(7 * 24));
        assert_eq!(config.retention, Retention { age: week, bytes: Some(10 << 30), records: None });
        assert_eq!(config.advertise.as_deref(), Some("127.0.0.1:7101"));
        assert_eq!(config.origins, ["https://app.example", "http://127.0.0.1:7101"]);
        let args = ServeArgs {
            id: Some(2),
            election: parse_range("300ms..400ms").ok(),
            busy_poll: Some(Duration::ZERO),
            cluster: parse_cluster("1=a:1,2=b:2,3=c:3").ok(),
            origins: vec!["http://log.example:7101".to_owned()],
            ..ServeArgs::default()
        };
        let config = with_file(FILE, args).unwrap();
        assert_eq!((config.node, config.members[&3].as_str()), (2, "c:3"));
        assert_eq!(config.timing.election_min, Duration::from_millis(300));
        assert_eq!(config.busy_poll, Duration::ZERO);
        assert_eq!(config.origins, ["http://log.example:7101"]);
    }

    /// Each machine can have the same file.
    #[test]
    fn a_node_finds_its_place_by_its_address() {
        let file = "[cluster]\n[[cluster.node]]\nid = 1\npeer = \"192.0.2.1:7201\"\n\
                    client = \"192.0.2.1:7101\"\n[[cluster.node]]\nid = 2\npeer = \"localhost:7202\"\n\
                    client = \"localhost:7102\"\n[[cluster.node]]\nid = 3\npeer = \"192.0.2.3:7203\"\n";
        let config = with_file(file, ServeArgs::default()).unwrap();
        assert_eq!((config.node, config.listen), (2, ([127, 0, 0, 1], 7102).into()));
        let data = config.data.display().to_string();
        assert!(data.ends_with(".data/n2"), "{data}");
        // Without a secret, the port is open to the network only if somebody asks for it.
        let away = ServeArgs { id: Some(1), ..ServeArgs::default() };
        let peer_listen = Some(([127, 0, 0, 1], 7201).into());
        let config = with_file(file, ServeArgs { peer_listen, ..away }).unwrap();
        assert_eq!(config.listen, ([127, 0, 0, 1], 7101).into());
        let open = ServeArgs { id: Some(1), insecure: true, ..ServeArgs::default() };
        assert_eq!(with_file(file, open).unwrap().listen, ([192, 0, 2, 1], 7101).into());
        let secret = format!("[cluster]\nsecret = \"{}\"\n", Secret::random().expose());
        let guarded = file.replacen("[cluster]\n", &secret, 1);
        let first = || ServeArgs { id: Some(1), ..ServeArgs::default() };
        let config = with_file(&guarded, first()).unwrap();
        assert_eq!(config.listen, ([192, 0, 2, 1], 7101).into());
        assert_eq!(config.origins, ["https://192.0.2.1:7101", "https://localhost:7102"]);
        let both = with_file(&guarded, ServeArgs { insecure: true, ..first() }).unwrap_err();
        assert!(both.to_string().contains("everybody needs TLS"), "{both}");
    }

    #[test]
    fn a_secret_must_be_long_and_stay_secret() {
        let with = |secret: &str| {
            FILE.replace("[cluster]\n", &format!("[cluster]\nsecret = \"{secret}\"\n"))
        };
        let short = errors(&with("hunter2"));
        assert!(short[0].starts_with("3: the secret has 7 characters"), "{short:?}");
        assert!(!short[0].contains("hunter2"));

        let secret = Secret::random();
        let file = tempfile::Builder::new().suffix(".toml").tempfile().unwrap();
        // A peer port that others can reach needs a secret, and nothing else.
        let content = with(secret.expose())
            .replace("id = 1\npeer = \"127.0.0.1", "id = 1\npeer = \"192.0.2.1");
        std::fs::write(file.path(), &content).unwrap();
        let args = ServeArgs { config: Some(file.path().to_owned()), ..ServeArgs::default() };
        assert_eq!(server_config(&args).unwrap().security.secrets, [secret]);
        let open = content.lines().filter(|line| !line.starts_with("secret"));
        let open = errors(&open.collect::<Vec<_>>().join("\n"));
        assert!(
            open[0].contains("pretend to be a node") && open[0].contains("tercet init"),
            "{open:?}"
        );
        std::fs::set_permissions(file.path(), PermissionsExt::from_mode(0o440)).unwrap();
        assert!(server_config(&args).is_ok(), "a group may read it");
        std::fs::set_permissions(file.path(), PermissionsExt::from_mode(0o644)).unwrap();
        let error = server_config(&args).unwrap_err().to_string();
        assert!(error.contains(":3: other users can read this secret: chmod 600 "), "{error}");
    }

    /// Returns what is wrong with a file, line by line and without the name of the file.
    pub(super) fn errors(content: &str) -> Vec<String> {
        let text = with_file(content, ServeArgs::default()).unwrap_err().to_string();
        text.lines().map(|line| line.split_once(".toml:").unwrap().1.to_owned()).collect()
    }

    #[test]
    fn the_first_value_that_cannot_be_read_is_named_with_its_line() {
        let mut wrong = FILE.to_owned();
        // Each mistake stands before those that the file has already.
        for (old, new, why) in [
            ("\"20ms\"", "\"soon\"", "20: \"soon\" is not a duration"),
            ("data = ", "dat = ", "16: unknown field `dat`, expected one of `id`, `data`"),
            ("peer = \"127.0.0.1:7202\"", "peer = 7202", "10: invalid type: integer"),
        ] {
            wrong = wrong.replace(old, new);
            let errors = errors(&wrong);
            assert!(errors.len() == 1 && errors[0].starts_with(why), "{new}: {errors:?}");
        }
    }

    #[test]
    fn all_wrong_settings_of_a_readable_file_are_named() {
        let wrong = FILE
            .replace("listen = \"127.0.0.1:7101\"", "listen = \"0.0.0.0:7101\"")
            .replace("https://app.example", "app.example");
        let errors = errors(&wrong);
        assert_eq!(errors.len(), 2, "{errors:?}");
        assert!(errors[0].starts_with("17: listening on 0.0.0.0:7101"), "{errors:?}");
        assert!(errors[1].starts_with("25: \"app.example\" is no origin"), "{errors:?}");
    }

    #[test]
    fn a_line_that_cannot_be_parsed_is_not_quoted() {
        for line in ["secret = hunter2", "secret = \"hunter2", "secrt = \"hunter2\""] {
            let errors = errors(&format!("[cluster]\n{line}\n"));
            assert!(errors[0].starts_with("2: ") && !errors[0].contains("hunter2"), "{errors:?}");
        }
    }

    #[test]
    fn what_is_missing_has_the_line_of_its_table() {
        let missing = errors(&FILE.replace("[node]\nid = 1\n", "[node]\n"));
        assert!(
            missing[0].starts_with("14: which node is this? n1, n2, n3 all have"),
            "{missing:?}"
        );
        // 192.0.2.1 is an address for documentation, which no machine has.
        let away = errors("[[cluster.node]]\nid = 1\npeer = \"192.0.2.1:7201\"\n[node]\n");
        assert!(away.len() == 1, "{away:?}");
        assert!(away[0].starts_with("4: which node is this? No member has"), "{away:?}");
        let nothing = server_config(&ServeArgs::default()).unwrap_err().to_string();
        let nothing: Vec<&str> = nothing.lines().collect();
        assert!(nothing.len() == 3 && nothing[2].starts_with("where is the data?"), "{nothing:?}");
        let twice = errors(&FILE.replace("id = 3", "id = 2"));
        assert!(twice[0].starts_with("12: node 2 is listed twice"), "{twice:?}");
        assert!(errors("[node\n")[0].starts_with("1: "));
        let own =
            errors("[[cluster.node]]\nid = 1\npeer = \"127.0.0.1:1\"\nclient = \"a:99999\"\n");
        assert!(own.len() == 1 && own[0].starts_with("4: "), "{own:?}");
    }

    #[test]
    fn a_segment_is_brought_into_range_with_a_warning() {
        for (given, bytes, used) in [
            ("512KiB", 1 << 20, Some("1 MiB")),
            ("4GiB", 2 << 30, Some("2 GiB")),
            ("2GiB", 2 << 30, None),
        ] {
            let file = format!("{FILE}[storage]\nsegment = \"{given}\"\n");
            let (config, _, warnings) = all_of(&file, ServeArgs::default()).unwrap();
            let said = warnings.first().and_then(|warning| warning.rsplit(" uses ").next());
            assert_eq!((config.segment_bytes, said), (bytes, used), "{given}");
        }
    }

    #[test]
    fn a_tiny_size_gets_a_warning() {
        let file = format!("{FILE}[storage]\ndisk_reserve = 64\n");
        let (config, _, warnings) = all_of(&file, ServeArgs::default()).unwrap();
        assert_eq!(config.disk_reserve_bytes, 64);
        assert!(
            warnings.concat().contains("storage.disk_reserve is only 64 bytes"),
            "{warnings:?}"
        );
    }

    #[test]
    fn a_no_break_space_is_named() {
        let errors = errors("[node]\nid =\u{a0}1\n");
        assert!(errors[0].ends_with("Replace U+00A0 with a plain space"), "{errors:?}");
    }

    #[test]
    fn host_names_can_be_listened_on() {
        assert_eq!(parse_listen("localhost:7311"), Ok(([127, 0, 0, 1], 7311).into()));
        assert_eq!(parse_listen("[::1]:7311").map(|address| address.port()), Ok(7311));
        assert!(parse_listen("7311").unwrap_err().contains("not an address"));
    }

    #[test]
    fn lists_of_members() {
        assert!(parse_cluster("1=a:1,1=b:2").unwrap_err().contains("twice"));
        assert!(parse_cluster("1=a").unwrap_err().contains("not an address"));
        assert!(parse_cluster("a:1").unwrap_err().contains("ID=HOST:PORT"));
    }

    #[test]
    fn sizes_and_durations_have_their_common_spellings() {
        let with = |old, new| with_file(&FILE.replace(old, new), ServeArgs::default()).unwrap();
        for (size, bytes) in [
            ("\"1TB\"", 1_000_000_000_000),
            ("\"1.5Gi\"", 3 << 29),
            ("1_000_000_000", 1_000_000_000),
        ] {
            assert_eq!(with("\"10GiB\"", size).retention.bytes, Some(bytes), "{size}");
        }
        assert_eq!(with("7d", "7 Days").retention.age, Some(Duration::from_hours(7 * 24)));
        assert_eq!(with("\"20us\"", "0").busy_poll, Duration::ZERO);
    }

    #[test]
    fn a_value_that_would_be_misread_is_refused_with_its_line() {
        let client = "client = \"127.0.0.1:7101\"";
        let value = "value = \"64KiB\"";
        for (old, new, why) in [
            ("\"7d\"", "\"0\"", "27: 0 would delete all records: leave this out to keep"),
            ("age = \"7d\"", "records = 0", "27: 0 would delete all records"),
            (
                "\"7d\"",
                "7",
                "27: \"7\" is not a duration such as 500ms, 10s or 7d: it needs a unit",
            ),
            (client, "client = \"127.0.0.1:99999\"", "7: \"127.0.0.1:99999\" is not an address"),
            (client, "client = \"127.0.0.1\"", "7: \"127.0.0.1\" is not an address"),
            (client, "client = \"http://a:7101\"", "7: \"http://a:7101\" is not an address"),
            ("busy_poll = \"20us\"", "advertise = \"junk\"", "18: \"junk\" is not an address"),
            ("\"/tmp/n1\"", "\"\"", "16: the path of the data is empty"),
            (value, "records = 0", "23: 0 would allow nothing"),
            (value, "connections = 0", "23: 0 would allow nothing"),
            (value, "deadline = \"0s\"", "23: 0 would allow nothing"),
            (value, "inflight = 0", "23: 0 would allow nothing"),
            ("\"10GiB\"", "\"10B\"", "28: only whole files of the log are deleted"),
            ("\"10GiB\"", "\"None\"", "28: for no limit, leave this out"),
        ] {
            let errors = errors(&FILE.replace(old, new));
            assert!(errors.len() == 1 && errors[0].starts_with(why), "{new}: {errors:?}");
        }
    }

    #[test]
    fn a_file_from_windows_is_the_same_file() {
        let file = tempfile::Builder::new().suffix(".toml").tempfile().unwrap();
        let text = format!("\u{feff}{FILE}[cluster]\nid = \"{:032x}\"\n", 7).replace('\n', "\r\n");
        let wide = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [text.into_bytes(), wide] {
            std::fs::write(&file, bytes).unwrap();
            let args = ServeArgs { config: Some(file.path().to_owned()), ..ServeArgs::default() };
            assert_eq!(with_warnings(&args).unwrap().1.cluster_id, Some(7));
        }
    }

    #[test]
    fn only_the_first_errors_are_shown() {
        let again = "[[cluster.node]]\nid = 1\npeer = \"127.0.0.1:1\"\n".repeat(5000);
        let errors = errors(&again);
        assert!(errors.len() == 21 && errors[20].contains("further errors"), "{errors:?}");
    }

    #[test]
    fn what_no_node_can_be_set_to_is_refused() {
        let others = parse_cluster("2=b:2").ok();
        let others = ServeArgs { cluster: others, ..ServeArgs::default() };
        let error = with_file(FILE, others).unwrap_err().to_string();
        assert!(error.contains("is not in the list of members"), "{error}");
        let public =
            ServeArgs { listen: Some("0.0.0.0:7101".parse().unwrap()), ..ServeArgs::default() };
        assert!(with_file(FILE, public).unwrap_err().to_string().contains("--insecure"));
        let awake = ServeArgs { busy_poll: Some(Duration::from_secs(1)), ..ServeArgs::default() };
        let error = with_file(FILE, awake).unwrap_err().to_string();
        assert!(error.contains("busy polling for 1s: at most 5ms"), "{error}");
        for origin in ["app.example", "https://app.example/", "https://", "null"] {
            let page = ServeArgs { origins: vec![origin.to_owned()], ..ServeArgs::default() };
            let error = with_file(FILE, page).unwrap_err().to_string();
            assert!(error.contains("is no origin"), "{error}");
        }
    }
}
