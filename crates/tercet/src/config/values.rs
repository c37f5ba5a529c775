//! The values that flags and the configuration file share, each with its one parser.

use std::collections::BTreeMap;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::time::Duration;

use axum::http::uri::Authority;
use tercet_server::KafkaListener;
use tercet_text::{parse_duration, parse_size_limit, show_size};

/// Parses an address to listen on. A host name stands for its first IPv4 address, or else for its
/// first address.
pub(crate) fn parse_listen(text: &str) -> Result<SocketAddr, String> {
    let bad = |why: &str| format!("\"{text}\" is not an address such as 127.0.0.1:7101: {why}");
    let found = text.to_socket_addrs().map_err(|error| bad(&error.to_string()))?;
    let addresses: Vec<SocketAddr> = found.collect();
    let first = addresses.iter().find(|address| address.is_ipv4()).or(addresses.first());
    first.copied().ok_or_else(|| bad("the name has no address"))
}

/// Parses the name of a node: `n2`, `node2` as in a lab class, or its number alone.
pub(crate) fn parse_node(name: &str) -> Result<u32, String> {
    let number = name.strip_prefix("node").or_else(|| name.strip_prefix('n'));
    let number = number.unwrap_or(name).parse().ok();
    number.filter(|id| (1..=63).contains(id)).ok_or_else(|| "a node is n1 to n63".to_owned())
}

/// Parses the id of a cluster.
pub(crate) fn parse_cluster_id(text: &str) -> Result<u128, String> {
    let is_id = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    u128::from_str_radix(text, 16).ok().filter(|_| is_id).ok_or_else(|| {
        format!("\"{text}\" is not the id of a cluster: `tercet members --toml` prints its 32 hex digits")
    })
}

/// Parses a range of durations such as `150ms..300ms`.
pub(crate) fn parse_range(text: &str) -> Result<(Duration, Duration), String> {
    let bad = || format!("\"{text}\" is not a range such as \"150ms..300ms\"");
    let (min, max) = text.split_once("..").ok_or_else(bad)?;
    Ok((parse_duration(min).map_err(|_| bad())?, parse_duration(max).map_err(|_| bad())?))
}

/// Parses a list of members such as `1=host:port,2=host:port`.
pub(crate) fn parse_cluster(text: &str) -> Result<BTreeMap<u8, String>, String> {
    let mut members = BTreeMap::new();
    for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
        let (id, address) = part
            .split_once('=')
            .ok_or_else(|| format!("\"{part}\" is not ID=HOST:PORT, such as 1=127.0.0.1:7201"))?;
        let id: u8 = id.trim().parse().map_err(|_| format!("\"{id}\" is not a node's number"))?;
        if members.insert(id, parse_address(address.trim())?).is_some() {
            return Err(format!("node {id} is named twice"));
        }
    }
    Ok(members)
}

/// Parses a listener such as `host=0.0.0.0:19092/localhost:9092`. The advertised address is optional.
pub(crate) fn parse_listener(text: &str) -> Result<KafkaListener, String> {
    let (name, addresses) = text.split_once('=').ok_or_else(|| {
        format!(
            "\"{text}\" is not NAME=LISTEN/ADVERTISE, such as host=0.0.0.0:19092/localhost:9092"
        )
    })?;
    let (addresses, is_shared) = addresses
        .trim_end()
        .strip_suffix("/shared")
        .map_or((addresses, false), |rest| (rest, true));
    let (listen, advertise) =
        addresses.split_once('/').map_or((addresses, None), |(listen, rest)| (listen, Some(rest)));
    let mut listener = KafkaListener::new(name.trim(), parse_listen(listen.trim())?);
    listener.advertise = advertise.map(|address| parse_address(address.trim())).transpose()?;
    listener.shared = is_shared;
    Ok(listener)
}

/// Checks an address to connect to: a host and a port, and nothing else.
pub(crate) fn parse_address(text: &str) -> Result<String, String> {
    let is_port = |port: &str| port.parse::<u16>().is_ok_and(|port| port > 0);
    let has_both =
        text.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && is_port(port));
    if has_both && !text.contains('@') && text.parse::<Authority>().is_ok() {
        return Ok(text.to_owned());
    }
    Err(format!(
        "\"{text}\" is not an address such as 10.0.0.4:7201: that is a host and a port up to 65535, \
         without a scheme"
    ))
}

/// Brings the size of a segment into its range. Returns a warning if that changes it.
pub(super) fn segment_in_range(bytes: u64) -> (u64, Option<String>) {
    let used = bytes.clamp(1 << 20, 2 << 30);
    let warning = (used != bytes).then(|| {
        let (given, used) = (show_size(bytes), show_size(used));
        format!("storage.segment is {given}, but a segment has 1MiB to 2GiB: this node uses {used}")
    });
    (used, warning)
}

/// Refuses a limit of 0, which stands for no limit in many programs.
pub(crate) fn limit<T: Default + PartialEq>(value: T) -> Result<T, String> {
    let why = "0 would allow nothing: leave this out for the default, or give a large limit";
    if value == T::default() { Err(why.to_owned()) } else { Ok(value) }
}

/// Parses a limit of retention. Refuses 0, which stands for no limit in many programs.
fn retention<T: Default + PartialEq>(
    text: &str,
    parse: fn(&str) -> Result<T, String>,
) -> Result<T, String> {
    if text.trim().eq_ignore_ascii_case("none") {
        return Err("for no limit, leave this out".to_owned());
    }
    limit(parse(text)?)
        .map_err(|_| "0 would delete all records: leave this out to keep them".to_owned())
}

pub(crate) fn parse_timeout(text: &str) -> Result<Duration, String> {
    limit(parse_duration(text)?)
}

pub(crate) fn parse_retention_age(text: &str) -> Result<Duration, String> {
    retention(text, tercet_text::parse_age_limit)
}

pub(crate) fn parse_retention_size(text: &str) -> Result<u64, String> {
    retention(text, parse_size_limit)
}

pub(crate) fn parse_retention_records(text: &str) -> Result<u64, String> {
    retention(text, parse_number)
}

pub(crate) fn parse_offsets_retention(text: &str) -> Result<Duration, String> {
    if ["none", "never"].iter().any(|word| text.trim().eq_ignore_ascii_case(word)) {
        return Err("to keep offsets for ever, leave this out".to_owned());
    }
    limit(parse_duration(text)?)
        .map_err(|_| "0 would delete offsets at once: leave this out to keep them".to_owned())
}

pub(crate) fn parse_partitions(text: &str) -> Result<u32, String> {
    text.trim().parse().map_err(|_| format!("\"{text}\" is not a number of partitions, such as 3"))
}

pub(crate) fn parse_number(text: &str) -> Result<u64, String> {
    text.trim().parse().map_err(|_| format!("\"{text}\" is not a whole number"))
}
