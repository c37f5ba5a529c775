use super::*;
use crate::v1::{Member, PeerStatus, Retention};

fn status(node: u32, role: &str, leader: Option<u32>) -> StatusResponse {
    let peer = |id| PeerStatus {
        id,
        reachable: true,
        state: "replicate".to_owned(),
        ..PeerStatus::default()
    };
    StatusResponse {
        node,
        role: role.to_owned(),
        leader,
        term: 4,
        quorum: 2,
        peers: (1..=3).filter(|id| *id != node).map(peer).collect(),
        ..StatusResponse::default()
    }
}

fn up(status: StatusResponse) -> Report {
    (format!("127.0.0.1:710{}", status.node), Ok(status))
}

fn down(node: u32) -> Report {
    (format!("127.0.0.1:710{node}"), Err("connection refused".to_owned()))
}

#[test]
fn all_is_well() {
    let reports =
        [1, 2, 3].map(|n| up(status(n, if n == 2 { "leader" } else { "follower" }, Some(2))));
    let said = explain(&reports);
    assert_eq!((said.level, said.findings.len()), (HEALTHY, 0));
    assert!(said.summary.starts_with("healthy: n2 leads in term 4; 3 of 3"), "{}", said.summary);
}

#[test]
fn a_wait_in_vain_has_the_worst_level() {
    let (leader, follower) = (status(1, "leader", Some(1)), status(2, "follower", Some(1)));
    let stalled =
        |of: &StatusResponse| up(StatusResponse { commit_stalled_ms: 6_000, ..of.clone() });
    let corrupt = up(StatusResponse { unrepairable_index: 7, ..follower.clone() });
    for (reports, level, text) in [
        (vec![up(leader.clone()), corrupt], NO_QUORUM, "tercet recover"),
        (
            vec![up(StatusResponse { unrepairable_index: 7, applied_index: 9, ..leader.clone() })],
            NO_QUORUM,
            "tercet trim",
        ),
        (vec![stalled(&leader), up(follower.clone())], NO_QUORUM, "MTU"),
        (vec![stalled(&follower)], NO_QUORUM, "has seen no commit for 6 s"),
        (vec![up(leader), stalled(&follower)], DEGRADED, "n2 has seen no commit"),
    ] {
        let said = explain(&reports);
        assert!(said.level == level && format!("{said:?}").contains(text), "{said:?}");
    }
}

#[test]
fn one_node_down_is_degraded_and_named() {
    let mut leader = status(1, "leader", Some(1));
    leader.peers[0].reachable = false;
    leader.peers[0].error = "refused".to_owned();
    let said = explain(&[up(leader), down(2), up(status(3, "follower", Some(1)))]);
    assert_eq!(said.level, DEGRADED);
    assert!(said.findings.iter().any(|f| f.starts_with("127.0.0.1:7102 does not answer")));
    assert!(said.findings.iter().any(|f| f.starts_with("n2 cannot be reached")));
}

#[test]
fn only_entries_that_a_node_is_known_to_lack_are_counted() {
    for (lag, expected) in [
        (None, "gets the entries that it lacks"),
        (Some(1), "lacks 1 entry"),
        (Some(7), "lacks 7 entries"),
    ] {
        let mut leader = status(1, "leader", Some(1));
        leader.peers[0].reachable = false;
        leader.peers[0].lag = lag;
        let said = explain(&[up(leader), down(2), up(status(3, "follower", Some(1)))]);
        assert!(said.findings[1].contains(expected), "{:?}", said.findings);
    }
}

#[test]
fn what_a_node_complains_of_is_degraded() {
    let mut follower = status(2, "follower", Some(1));
    follower.problems = vec!["lost/values-1-from-58.log holds records".to_owned()];
    let said = explain(&[up(status(1, "leader", Some(1))), up(follower)]);
    assert_eq!(said.level, DEGRADED);
    assert_eq!(said.findings, ["n2: lost/values-1-from-58.log holds records."]);
}

#[test]
fn other_limits_than_those_of_the_leader_are_named() {
    let keeps = |mut status: StatusResponse, records| {
        status.retention = Some(Retention { records, ..Retention::default() });
        up(status)
    };
    let mut reports = [
        keeps(status(1, "leader", Some(1)), Some(1000)),
        keeps(status(2, "follower", Some(1)), Some(1000)),
        keeps(status(3, "follower", Some(1)), Some(1000)),
    ];
    assert_eq!(explain(&reports).level, HEALTHY);
    reports[2] = keeps(status(3, "follower", Some(1)), None);
    let said = explain(&reports);
    assert_eq!(said.level, DEGRADED);
    assert!(said.findings[0].starts_with("n3 would keep more or less"), "{:?}", said.findings);
}

#[test]
fn without_a_majority_it_says_how_many_are_missing() {
    let said = explain(&[up(status(1, "pre-candidate", None)), down(2), down(3)]);
    assert_eq!(said.level, NO_QUORUM);
    assert!(said.summary.contains("1 of 3 can vote, 2 are needed"), "{}", said.summary);
    assert_eq!(explain(&[down(1), down(2), down(3)]).level, NO_QUORUM);
}

#[test]
fn two_that_lost_their_memory_wait_for_the_third() {
    let said =
        explain(&[up(status(1, "quarantined", None)), up(status(2, "quarantined", None)), down(3)]);
    assert_eq!(said.level, NO_QUORUM);
    assert!(said.findings.iter().any(|f| f.contains("2 of 3 nodes have lost their state")));
    let way_out = "more than the 1 that 3 nodes can spare";
    assert!(said.findings.iter().any(|f| f.contains(way_out) && f.contains("tercet recover")));
}

#[test]
fn nobody_is_told_to_start_nodes_while_all_run() {
    let said = explain(&[1, 2, 3].map(|n| up(status(n, "quarantined", None))));
    assert!(said.findings.iter().any(|f| f.contains("3 of 3 nodes have lost their state")));
    assert!(!said.findings.iter().any(|f| f.contains("that are down")), "{:?}", said.findings);
}

#[test]
fn a_connection_alone_does_not_show_that_a_node_runs() {
    let first = |role, leader| {
        let mut view = status(1, role, leader);
        view.peers[0].client_address = down(2).0;
        explain(&[up(view), down(2)]).findings.remove(0)
    };
    assert!(first("leader", Some(1)).starts_with("n2 runs"));
    assert!(first("follower", Some(2)).starts_with("n2 runs"));
    assert!(first("follower", Some(3)).contains("may be paused"));
    assert!(first("pre-candidate", None).contains("may be paused"));
}

#[test]
fn a_recovered_cluster_that_waits_is_not_a_new_one() {
    let mut survivor = status(1, "survivor", None);
    survivor.generation = 2;
    for other in ["forming", "quarantined", "pre-candidate"] {
        let said = explain(&[up(survivor.clone()), up(status(2, other, None)), down(3)]);
        assert_eq!(said.level, NO_QUORUM);
        assert!(said.summary.contains("generation 2 has not begun yet"), "{}", said.summary);
    }
}

/// An operator has recovered one directory although the other nodes are still running. The
/// recovered node does not count, and the nodes that hear from it report it.
#[test]
fn a_survivor_beside_a_cluster_that_lives_is_named() {
    let mut follower = status(3, "follower", Some(2));
    follower.problems.push("n1 was recovered with a loss".to_owned());
    let survivor = status(1, "survivor", None);
    let said = explain(&[up(survivor), up(status(2, "leader", Some(2))), up(follower.clone())]);
    assert_eq!(said.level, DEGRADED);
    assert!(said.summary.contains("2 of 3 voters are available"), "{}", said.summary);
    assert!(said.findings.contains(&"n3: n1 was recovered with a loss.".to_owned()));
    assert_eq!(explain(&[up(follower)]).level, DEGRADED);
}

fn with_members(mut status: StatusResponse, states: &[&str]) -> StatusResponse {
    let member = |(state, id): (&&str, u32)| Member {
        id,
        state: (*state).to_owned(),
        peer_address: format!("h{id}:7201"),
        ..Member::default()
    };
    status.members = states.iter().zip(1..).map(member).collect();
    let others = status.members.iter().filter(|member| member.id != status.node);
    status.peers =
        others.map(|member| PeerStatus { id: member.id, ..status.peers[0].clone() }).collect();
    status.peer_address = format!("h{}:7201", status.node);
    status.origin_id = "a1".to_owned();
    status
}

/// Returns the statuses of a cluster that n1 leads.
fn led(states: &[&str]) -> Vec<StatusResponse> {
    let of = |n| status(n, if n == 1 { "leader" } else { "follower" }, Some(1));
    (1..).zip(states).map(|(n, _)| with_members(of(n), states)).collect()
}

fn explain_up(statuses: Vec<StatusResponse>) -> ExplainResponse {
    explain(&statuses.into_iter().map(up).collect::<Vec<_>>())
}

#[test]
fn only_voters_count() {
    let states = ["voter", "voter", "voter", "learner", "joining"];
    assert!(explain_up(led(&states)).summary.contains("3 of 3 voters are available; 2 are needed"));
    let mut cut = led(&states);
    cut[0].peers[0].reachable = false;
    cut[0].peers[1].silent = true;
    assert_eq!(explain_up(cut).level, NO_QUORUM);
    let roles = ["pre-candidate", "quarantined", "quarantined", "follower", "follower"];
    let wiped = (1..).zip(roles).map(|(n, role)| with_members(status(n, role, None), &states));
    let said = explain_up(wiped.collect());
    assert!(said.summary.contains("too few nodes may vote (1 of 3"), "{}", said.summary);
    assert!(said.findings.iter().any(|finding| finding.contains("tercet recover")));
}

#[test]
fn a_removed_machine_is_not_missed() {
    let mut reports: Vec<Report> = led(&["voter"; 3]).into_iter().map(up).collect();
    reports.push(down(4));
    let mut empty = status(5, "quarantined", None);
    empty.problems.push("it has lost its state".to_owned());
    reports.push(up(empty));
    let said = explain(&reports);
    assert_eq!((said.level, said.findings.len()), (HEALTHY, 2), "{said:?}");
    assert!(said.findings.iter().all(|finding| finding.contains("no member")), "{said:?}");
}

#[test]
fn a_paused_member_under_another_name_is_missed() {
    let mut statuses = led(&["voter"; 3]);
    statuses.pop();
    statuses[0].peers[1].silent = true;
    let mut reports: Vec<Report> = statuses.into_iter().map(up).collect();
    reports.push(("localhost:7103".to_owned(), Err("no answer".to_owned())));
    let said = format!("{:?}", explain(&reports));
    assert!(said.contains("localhost:7103 does not answer"), "{said}");
    assert!(!said.contains("no member"), "{said}");
}

#[test]
fn refused_records_are_not_healthy() {
    let mut statuses = led(&["voter"; 3]);
    statuses[0].refuses_records = true;
    let said = explain_up(statuses);
    assert!(said.level == NO_QUORUM && said.summary.contains("refuses all records"), "{said:?}");
}

#[test]
fn two_clusters_are_never_healthy() {
    let mut statuses = led(&["voter"; 3]);
    statuses[0].origin_id = "b2".to_owned();
    let said = explain_up(statuses);
    assert!(said.level == NO_QUORUM && said.findings[1].contains("b2 has n1 at"), "{said:?}");
}

#[test]
fn cautions_leave_a_cluster_healthy() {
    let mut statuses = led(&["voter"; 3]);
    statuses[2].peer_address = "new:7201".to_owned();
    let said = explain_up(statuses);
    assert_eq!((said.level, said.findings.len()), (HEALTHY, 1), "{said:?}");
    assert!(
        said.findings[0].contains("h3:7201") && said.findings[0].contains("move 3 --peer new:7201")
    );
}

#[test]
fn a_long_transaction_or_a_blocked_queue_is_named_once_whatever_its_name() {
    for rest in ["transaction of \"certificate\" has been open", "queue \"certificate\" is blocked"]
    {
        let mut statuses = led(&["voter"; 3]);
        statuses[0].cautions = vec![format!("the {rest}")];
        assert_eq!(explain_up(statuses).findings, [format!("The {rest}.")]);
    }
}

#[test]
fn a_voter_that_clients_of_kafka_would_not_find_is_named() {
    for (address, says) in [
        ("h3:9092", None),
        ("", Some("n3 has no Kafka address")),
        ("h1:9092", Some("n3 has the Kafka address of n1")),
        ("127.0.0.1:9092", Some("only its machine")),
    ] {
        let mut statuses = led(&["voter"; 3]);
        for (status, address) in statuses.iter_mut().zip(["h1:9092", "h2:9092", address]) {
            status.kafka_address = address.to_owned();
        }
        let said = explain_up(statuses);
        assert_eq!((said.level, said.findings.len()), (HEALTHY, says.iter().len()), "{said:?}");
        assert!(says.is_none_or(|says| said.findings[0].contains(says)), "{said:?}");
    }
}

#[test]
fn all_nodes_may_have_one_address_if_all_declare_it() {
    for (declaring, says) in [
        (0..3, None),
        (1..3, Some("n1 does not declare")),
        (0..1, Some("does not declare")),
        (0..0, Some("Without a proxy there")),
    ] {
        let mut statuses = led(&["voter"; 3]);
        for (at, status) in statuses.iter_mut().enumerate() {
            (status.kafka_address, status.cluster_version) = ("proxy:9092".to_owned(), 5);
            status
                .kafka_shared_addresses
                .extend(declaring.contains(&at).then(|| status.kafka_address.clone()));
        }
        let found = explain_up(statuses).findings;
        assert_eq!(found.is_empty(), says.is_none(), "{found:?}");
        assert!(found.iter().all(|it| says.is_some_and(|says| it.contains(says))), "{found:?}");
    }
}

#[test]
fn a_leader_with_another_shared_address_degrades_the_cluster() {
    for (stray, level) in [(0, DEGRADED), (2, HEALTHY)] {
        let mut statuses = led(&["voter"; 3]);
        for (at, status) in statuses.iter_mut().enumerate() {
            let address = if at == stray { "other:9092" } else { "proxy:9092" };
            (status.kafka_address, status.cluster_version) = (address.to_owned(), 5);
            status.kafka_shared_addresses = vec![address.to_owned()];
        }
        let explained = explain_up(statuses);
        let says = format!("n{} lacks the shared Kafka address proxy:9092", stray + 1);
        assert_eq!(explained.level, level, "{explained:?}");
        assert!(explained.findings.iter().all(|it| it.contains(&says)), "{explained:?}");
        assert_eq!(explained.findings.len(), 1);
    }
}

#[test]
fn a_voter_that_lacks_a_listener_of_the_others_is_named() {
    for (addresses, level, says) in [
        (["localhost:1", "localhost:2", "localhost:3"], HEALTHY, None),
        (["a:1", "a:2", ""], HEALTHY, Some("n3 lacks the Kafka listener host, which n1 has")),
        (["a:1", "a:2", "a:2"], HEALTHY, Some("n3 has the address of n2 for the Kafka listener")),
        (["", "a:2", "a:3"], DEGRADED, Some("tercet transfer 2, and set --kafka-listeners on n1")),
    ] {
        let mut statuses = led(&["voter"; 3]);
        for (status, address) in statuses.iter_mut().zip(addresses) {
            (status.kafka_address, status.cluster_version) = (format!("h{}:9092", status.node), 3);
            let (name, address) = ("host".to_owned(), address.to_owned());
            if !address.is_empty() {
                status.kafka_listeners.push(crate::v1::KafkaListenerStatus { name, address });
            }
        }
        let said = explain_up(statuses);
        assert_eq!((said.level, said.findings.len()), (level, says.iter().len()), "{said:?}");
        assert!(says.is_none_or(|says| said.findings[0].contains(says)), "{said:?}");
    }
}

#[test]
fn nodes_without_a_log_are_advised_to_restore_and_not_to_upgrade() {
    let empty = |node| StatusResponse {
        kafka_address: format!("h{node}:9092"),
        cluster_version: 1,
        has_cluster_id: true,
        ..status(node, "forming", None)
    };
    let said = format!("{:?}", explain(&[1, 2, 3].map(|node| up(empty(node)))));
    assert!(said.contains("tercet restore") && !said.contains("tercet upgrade"), "{said}");

    let mut statuses = led(&["voter"; 3]);
    for status in &mut statuses {
        (status.kafka_address, status.cluster_version) = (format!("h{}:9092", status.node), 3);
    }
    statuses[2].cluster_version = 1;
    assert_eq!(explain_up(statuses).findings, [""; 0]);
}

#[test]
fn a_leader_without_a_kafka_address_degrades_the_cluster() {
    let mut statuses = led(&["voter"; 3]);
    statuses[0].cluster_version = 3;
    statuses[2].kafka_address = "h3:9092".to_owned();
    let said = explain_up(statuses);
    assert_eq!((said.level, said.findings.len()), (DEGRADED, 2), "{said:?}");
    assert!(
        said.findings[0].contains("run tercet transfer 3, and set --kafka-listen on n1"),
        "{said:?}"
    );
}

#[test]
fn without_a_leader_links_and_lab_faults_are_named() {
    let mut statuses = [1, 2, 3].map(|n| status(n, "pre-candidate", None));
    statuses[0].peers[1].reachable = false;
    statuses[0].peers[1].error = "gamma:7201 has no address".to_owned();
    statuses[1].lab_faults.push("its link to n1 is cut".to_owned());
    let findings = explain_up(statuses.into()).findings;
    let expected = [
        "n2 has faults of the lab: its link to n1 is cut.",
        "n3 cannot be reached by n1 (gamma:7201 has no address).",
    ];
    assert_eq!(findings, expected);
}

#[test]
fn a_node_that_cannot_write_cannot_vote() {
    let full = StatusResponse { unwritable: true, ..status(1, "follower", None) };
    let said = explain(&[up(full), down(2), up(status(3, "candidate", None))]);
    assert!(said.summary.contains("too few nodes can store a vote (1 of 3"), "{said:?}");
}

#[test]
fn a_node_that_reaches_nobody_sees_no_election() {
    let mut alone = status(1, "pre-candidate", None);
    alone.peers.iter_mut().for_each(|peer| peer.reachable = false);
    let said = explain_up(vec![alone]);
    assert!(said.summary.starts_with("no leader: too few nodes are up, or"), "{said:?}");
}

#[test]
fn frozen_timers_are_no_election() {
    let mut statuses = [1, 2, 3].map(|n| status(n, "follower", None));
    statuses[0].lab_faults = vec!["it is cut".to_owned(), "it is frozen".to_owned()];
    statuses[0].lab_remedies = vec!["heal".to_owned(), "thaw all.timers".to_owned()];
    let said = explain_up(statuses.into());
    assert!(said.summary.starts_with("no leader: faults of the lab are active"), "{said:?}");
    let expected = "n1 has faults of the lab: it is cut; it is frozen. At the lab's prompt, enter \
                    `heal` and `thaw all.timers`.";
    assert_eq!(said.findings, [expected]);
}

#[test]
fn mixed_profiles_are_not_healthy() {
    let mut statuses = led(&["voter"; 3]);
    "paper".clone_into(&mut statuses[0].profile);
    assert_eq!(explain_up(statuses.clone()).level, HEALTHY, "an unknown profile is no other one");
    "modern".clone_into(&mut statuses[0].peers[0].profile);
    let alone = explain_up(statuses[..1].to_vec());
    "modern".clone_into(&mut statuses[1].profile);
    for said in [alone, explain_up(statuses)] {
        assert_eq!((said.level, said.findings.len()), (DEGRADED, 1), "{said:?}");
        assert!(said.findings[0].contains("paper on n1, but modern on n2"), "{said:?}");
    }
}

#[test]
fn a_firewall_before_the_first_start_is_named() {
    let mut statuses = [1, 2, 3].map(|n| status(n, "forming", None));
    for peer in statuses.iter_mut().flat_map(|status| &mut status.peers) {
        (peer.reachable, peer.error) = (false, format!("h{}:7201 does not answer", peer.id));
    }
    let expected = "n2 cannot be reached by n1, n3 (h2:7201 does not answer). It runs: is its port \
                    for peers open in the firewalls?";
    let said = explain_up(statuses.into());
    assert_eq!(said.findings[1], expected);
    assert!(said.summary.ends_with("all of its nodes (h1:7201 does not answer)"), "{said:?}");
}

#[test]
fn the_leader_judges_who_is_behind() {
    for (lag, lag_bytes, behind, level) in
        [(800, Some(800 << 20), true, DEGRADED), (20_000, Some(2 << 20), false, HEALTHY)]
    {
        let mut leader = status(1, "leader", Some(1));
        leader.peers[0] =
            PeerStatus { lag: Some(lag), lag_bytes, behind, ..leader.peers[0].clone() };
        assert_eq!(explain(&[up(leader)]).level, level, "{lag_bytes:?}");
    }
}

#[test]
fn restored_nodes_that_begin_late_have_lost_nothing() {
    let roles = [(1, "pre-candidate"), (2, "forming"), (3, "forming")];
    let said = explain(
        &roles.map(|(node, role)| up(StatusResponse { generation: 2, ..status(node, role, None) })),
    );
    assert!(said.summary.contains("still opening") && said.findings.is_empty(), "{said:?}");
}

#[test]
fn a_replaced_machine_is_not_to_be_started() {
    let mut leader = status(1, "leader", Some(1));
    let member =
        |(id, state): (u32, &str)| Member { id, state: state.to_owned(), ..Member::default() };
    leader.members = [(1, "voter"), (2, "vacant"), (3, "voter")].map(member).into();
    leader.peers[0].reachable = false;
    let said = explain(&[up(leader), down(2), up(status(3, "follower", Some(1)))]);
    let advice = Vec::from_iter(said.findings.iter().filter(|it| it.contains("7102")));
    assert!(matches!(advice[..], [only] if only.contains("take it out")), "{said:?}");
    assert_eq!(said.level, DEGRADED);
}
