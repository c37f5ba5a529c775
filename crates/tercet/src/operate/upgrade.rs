//! `tercet upgrade`, and the versions in `tercet status`.

use std::collections::{BTreeMap, BTreeSet};

use tercet_client::explain::Report;
use tercet_client::{Client, Outcome, Reason, v1};
use tercet_replica::VERSION_MAX;

use super::args::OperatorArgs;
use super::status::leader_of;
use crate::cli::connect::open;
use crate::output::{self, Failure, change_failure};

pub(crate) async fn run(args: OperatorArgs, json: bool) -> anyhow::Result<u8> {
    let client = open(&args.nodes)?;
    let reports = client.statuses_of_members().await;
    let client = leader_first(&client, &reports)?;
    let done = client.upgrade().await.map_err(|error| match (error.reason, error.outcome) {
        (Reason::UpgradeBlocked, Outcome::NotAppended) => {
            Failure::new(1, format!("{}. Nothing was changed ({})", error.message, error.reason))
                .into()
        }
        _ => change_failure(&error),
    })?;
    let version = done.cluster_version;
    let statuses = reports.iter().filter_map(|(_, report)| report.as_ref().ok());
    if let Some(old) = held_back_by(statuses, version).filter(|_| !done.raised) {
        let why = format!(
            "the cluster stays at version {version}: install the new program on {old} first"
        );
        return Err(Failure::new(1, why).into());
    }
    output::line(match (json, done.raised) {
        (true, _) => serde_json::to_string(&done)?,
        (false, true) => {
            format!("the cluster has version {version}: older programs are refused from now on")
        }
        (false, false) => format!("the cluster has version {version} already"),
    })?;
    Ok(0)
}

/// Returns a client for a request that only the leader takes. The user may have named another node.
pub(crate) fn leader_first(client: &Client, reports: &[Report]) -> anyhow::Result<Client> {
    let leader = leader_of(reports).map(|leader| leader.node);
    let mut addresses: Vec<&Report> = reports.iter().collect();
    addresses.sort_by_key(|(_, report)| {
        !report.as_ref().is_ok_and(|status| Some(status.node) == leader)
    });
    // The address of a balancer has a report for each node.
    let mut seen = BTreeSet::new();
    let addresses = addresses.iter().map(|(address, _)| address);
    Ok(Client::with_access(addresses.filter(|address| seen.insert(*address)), client.access())?)
}

/// Names the nodes that know no later version, if others or this program do. An old leader sees nothing to raise.
fn held_back_by<'a>(
    statuses: impl Iterator<Item = &'a v1::StatusResponse>,
    version: u32,
) -> Option<String> {
    let (new, old): (Vec<_>, Vec<_>) =
        statuses.partition(|status| status.cluster_version_max > version);
    let old: Vec<String> = old.iter().map(|status| format!("n{}", status.node)).collect();
    ((!new.is_empty() || VERSION_MAX > version) && !old.is_empty()).then(|| old.join(", "))
}

/// Describes the programs of these nodes and the version of their cluster, in one line.
pub(crate) fn describe<'a>(
    statuses: impl Iterator<Item = &'a v1::StatusResponse> + Clone,
    is_all: bool,
) -> Option<String> {
    let version = statuses.clone().map(|status| status.cluster_version).max()?;
    let spoken = statuses.clone().map(|status| status.cluster_version_max).min()?;
    let is_formed =
        statuses.clone().any(|status| !status.cluster_id.is_empty() && status.role != "forming");
    let mut programs: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for status in statuses {
        programs.entry(&status.version).or_default().push(format!("n{}", status.node));
    }
    let on = |nodes: &[String]| {
        if programs.len() > 1 { format!(" on {}", nodes.join(", ")) } else { String::new() }
    };
    let programs: Vec<String> =
        programs.iter().map(|(program, nodes)| format!("{program}{}", on(nodes))).collect();
    let cluster = match is_formed {
        true if spoken > version && is_all => {
            format!("; cluster version {version}, which `tercet upgrade` raises to {spoken}")
        }
        true => format!("; cluster version {version}"),
        false => String::new(),
    };
    Some(format!("program {}{cluster}", programs.join(" and ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_says_when_an_upgrade_is_possible() {
        let node = |node, version: &str, cluster_version, cluster_version_max| v1::StatusResponse {
            node,
            version: version.to_owned(),
            cluster_id: "7".to_owned(),
            cluster_version,
            cluster_version_max,
            ..v1::StatusResponse::default()
        };
        let said = |nodes: &[v1::StatusResponse]| describe(nodes.iter(), true).unwrap();
        assert_eq!(
            said(&[node(1, "0.5.0", 5, 6), node(2, "0.4.0", 5, 5), node(3, "0.5.0", 5, 6)]),
            "program 0.4.0 on n2 and 0.5.0 on n1, n3; cluster version 5"
        );
        assert_eq!(
            said(&[node(1, "0.5.0", 5, 6)]),
            "program 0.5.0; cluster version 5, which `tercet upgrade` raises to 6"
        );
        assert_eq!(said(&[node(1, "0.5.0", 6, 6)]), "program 0.5.0; cluster version 6");
        let mixed = [node(1, "0.5.0", 5, 6), node(2, "0.4.0", 5, 5)];
        assert_eq!(held_back_by(mixed.iter(), 5).as_deref(), Some("n2"));
        assert_eq!(held_back_by(mixed[1..].iter(), 5).as_deref(), Some("n2"));
        let newest = [node(1, "0.5.0", VERSION_MAX, VERSION_MAX)];
        assert_eq!(held_back_by(newest.iter(), VERSION_MAX), None);
    }
}
