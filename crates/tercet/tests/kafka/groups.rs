//! Consumer groups on real processes: they outlive the leader, but not a restore.

use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};
use tercet_client::Position;
use tercet_kafka::Code;
use tercet_testkit::Cluster;
use tercet_testkit::kafka::{self, Connection, Request, make, text};

use super::clients::{Script, Target, has_clients};
use super::frames::await_port;
use crate::cli::backups::restore;
use crate::security::secrets::init;
use crate::support::operator::{at, says, soon};
use crate::{await_logged_anywhere, on_three, on_three_with};

const NONE: i16 = Code::None as i16;
const UNKNOWN_MEMBER: i16 = Code::UnknownMemberId as i16;

fn transfer(cluster: &Cluster) -> anyhow::Result<()> {
    let next = cluster.await_leader()? % 3 + 1;
    soon(|| says(&format!("transfer {next} {}", at(cluster, &[1, 2, 3])), 0, "leads")).map(drop)
}

/// Takes the lines of the members until `is_enough` says so.
fn listen(
    cluster: &Cluster,
    members: &[Script],
    what: &str,
    mut is_enough: impl FnMut(usize, &str) -> bool,
) -> anyhow::Result<()> {
    let mut lines = || {
        let of_member = |(at, member): (usize, &Script)| {
            Vec::from_iter(member.lines.try_iter().map(|it| (at, it)))
        };
        Vec::from_iter(
            members.iter().enumerate().flat_map(of_member).map(|(at, line)| is_enough(at, &line)),
        )
    };
    cluster.await_statuses(what, |_| lines().last() == Some(&true)).map(drop)
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_group_notices_neither_a_transfer_nor_a_kill() {
    const NAME: &str = "a_group_notices_neither_a_transfer_nor_a_kill";
    const RECORDS: usize = 3000;
    if !has_clients(NAME) {
        return;
    }
    on_three(NAME, 1, |cluster, _| {
        let target = Target::start(cluster)?;
        target.call("confluent.create('orders', 6, {})")?;
        let members = (0..3)
            .map(|_| target.spawn(&["steady_member.py"]))
            .collect::<anyhow::Result<Vec<_>>>()?;
        let mut is_even = [false; 3];
        listen(cluster, &members, "each member has two partitions", |at, line| {
            is_even[at] = line == "has 2";
            is_even == [true; 3]
        })?;

        let mut producer = target.spawn(&["producer.py", "a"])?;
        let (mut read, mut surprises) = (BTreeSet::new(), Vec::new());
        let mut await_read = |cluster: &Cluster, count: usize| {
            listen(cluster, &members, &format!("{count} records are read"), |_, line| {
                if !line.starts_with("read ") || !read.insert(line.to_owned()) {
                    surprises.push(line.to_owned());
                }
                read.len() >= count || !surprises.is_empty()
            })?;
            ensure!(
                surprises.is_empty(),
                "a rebalance, a failed commit or a repetition: {surprises:?}"
            );
            Ok(())
        };
        // The leader changes while the members work, and each of them commits under the next one.
        for (round, kills) in [false, true].into_iter().enumerate() {
            producer.produce(RECORDS as u64)?;
            await_read(cluster, 2 * round * RECORDS + 1)?;
            if kills { cluster.kill(cluster.await_leader()?) } else { transfer(cluster) }?;
            producer.acknowledged()?;
            producer.produce(RECORDS as u64)?;
            producer.acknowledged()?;
            await_read(cluster, 2 * (round + 1) * RECORDS)?;
        }
        Ok(())
    });
}

/// A client of one group on the topic `default`. It sends each request once, to the leader.
struct Bare {
    addresses: Vec<String>,
    group: String,
    generation: i32,
    id: String,
}

impl Bare {
    fn start(cluster: &mut Cluster, group: &str) -> anyhow::Result<Self> {
        let addresses = cluster.enable_kafka()?;
        crate::start_with_stable_leader(cluster)?;
        cluster.await_healed()?;
        Ok(Self { addresses, group: group.to_owned(), generation: -1, id: String::new() })
    }

    fn stranger(&self, group: &str) -> Self {
        Self {
            addresses: self.addresses.clone(),
            group: group.to_owned(),
            generation: -1,
            id: String::new(),
        }
    }

    fn ask<R: Request>(
        &self,
        cluster: &Cluster,
        version: i16,
        request: &R,
    ) -> anyhow::Result<R::Response> {
        let address = &self.addresses[cluster.await_leader()? - 1];
        await_port(cluster, address, true)?;
        Connection::open(address)?.ask(version, request)
    }

    /// Joins as the only member, and assigns. Returns the first error.
    fn join(&mut self, cluster: &Cluster) -> anyhow::Result<i16> {
        let protocol = make!(join_group_request::JoinGroupRequestProtocol {
            name: text("range"),
            // A subscription in version 0, to one topic.
            metadata: "\0\0\0\0\0\x01\0\x07default".into(),
        });
        let join = make!(JoinGroupRequest {
            group_id: text(&self.group),
            session_timeout_ms: 600_000,
            protocol_type: text("consumer"),
            protocols: vec![protocol],
        });
        let joined = self.ask(cluster, 0, &join)?;
        if joined.error_code != NONE {
            return Ok(joined.error_code);
        }
        self.generation = joined.generation_id;
        self.id = joined.leader.to_string();
        let assignment = make!(sync_group_request::SyncGroupRequestAssignment {
            member_id: text(&self.id),
            assignment: "share".into(),
        });
        let sync = make!(SyncGroupRequest {
            group_id: text(&self.group),
            generation_id: self.generation,
            member_id: text(&self.id),
            assignments: vec![assignment],
        });
        Ok(self.ask(cluster, 0, &sync)?.error_code)
    }

    fn commit(&self, cluster: &Cluster, offset: i64, note: &str) -> anyhow::Result<i16> {
        let request = kafka::commit(&self.group, &["default"], 1, offset, note)
            .with_generation_id_or_member_epoch(self.generation)
            .with_member_id(text(&self.id));
        Ok(self.ask(cluster, 2, &request)?.topics[0].partitions[0].error_code)
    }

    /// Returns the codes of a heartbeat and of a commit.
    fn codes(&self, cluster: &Cluster) -> anyhow::Result<[i16; 2]> {
        let heartbeat = make!(HeartbeatRequest {
            group_id: text(&self.group),
            generation_id: self.generation,
            member_id: text(&self.id),
        });
        Ok([self.ask(cluster, 0, &heartbeat)?.error_code, self.commit(cluster, 0, "")?])
    }

    /// Returns the offset and its note.
    fn committed(&self, cluster: &Cluster) -> anyhow::Result<(i64, String)> {
        let topic = make!(offset_fetch_request::OffsetFetchRequestTopic {
            name: text("default"),
            partition_indexes: vec![0],
        });
        let request =
            make!(OffsetFetchRequest { group_id: text(&self.group), topics: Some(vec![topic]) });
        let found = self.ask(cluster, 1, &request)?.topics[0].partitions.remove(0);
        let note = found.metadata.context("the note is null")?;
        Ok((found.committed_offset, note.to_string()))
    }

    fn leave(&self, cluster: &Cluster) -> anyhow::Result<i16> {
        let request =
            make!(LeaveGroupRequest { group_id: text(&self.group), member_id: text(&self.id) });
        Ok(self.ask(cluster, 0, &request)?.error_code)
    }

    fn delete(&self, cluster: &Cluster) -> anyhow::Result<i16> {
        let request = make!(DeleteGroupsRequest { groups_names: vec![text(&self.group)] });
        Ok(self.ask(cluster, 0, &request)?.results[0].error_code)
    }

    /// Returns the state of the group, and whether it is listed.
    fn state(&self, cluster: &Cluster) -> anyhow::Result<(String, bool)> {
        let list = self.ask(cluster, 0, &make!(ListGroupsRequest {}))?;
        ensure!(list.error_code == NONE, "the list is refused");
        let is_listed = list.groups.iter().any(|group| group.group_id.as_str() == self.group);
        let request = make!(DescribeGroupsRequest { groups: vec![text(&self.group)] });
        let described = self.ask(cluster, 0, &request)?.groups;
        ensure!(described.len() == 1 && described[0].error_code == NONE, "{described:?}");
        Ok((described[0].group_state.to_string(), is_listed))
    }
}

#[test]
#[ignore = "run by cargo xtask test"]
fn members_outlive_a_restart_of_all_nodes_but_no_restore() {
    on_three("members_outlive_a_restart_of_all_nodes_but_no_restore", 1, |cluster, _| {
        let mut member = Bare::start(cluster, "billing")?;
        cluster.run(cluster.client().submit(["a record"]))?;
        ensure!((member.join(cluster)?, member.generation) == (NONE, 1));
        cluster.stop_all()?;
        cluster.start_all()?;
        ensure!(member.codes(cluster)? == [NONE; 2]);
        ensure!(member.stranger("billing").commit(cluster, 0, "")? == UNKNOWN_MEMBER);
        ensure!(member.commit(cluster, 1, "kept")? == NONE);

        // The record with the members does not count.
        let backup = cluster.dir().join("b");
        says(
            &format!("backup {} {}", backup.display(), at(cluster, &[1, 2, 3])),
            0,
            "backed up record 1 (",
        )?;
        restore(cluster, &[1, 2, 3], "")?;
        ensure!(member.codes(cluster)? == [UNKNOWN_MEMBER; 2]);
        await_logged_anywhere(cluster, "\"billing\" must join again: the cluster was restored")?;
        ensure!(member.state(cluster)? == ("Empty".to_owned(), true));
        ensure!(member.committed(cluster)? == (1, "kept".to_owned()));
        ensure!((member.join(cluster)?, member.generation) == (NONE, 2));
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_group_has_any_name_and_any_offset_until_it_is_deleted() {
    on_three("a_group_has_any_name_and_any_offset_until_it_is_deleted", 1, |cluster, _| {
        let (first, note) = (Bare::start(cluster, "without offsets")?, "n".repeat(4096));
        for name in [&first.group, "$Default", "shop::consumer/1, ü\n", &"x".repeat(32_767)] {
            let mut member = first.stranger(name);
            ensure!(member.join(cluster)? == NONE);
            if name != first.group {
                ensure!(member.commit(cluster, i64::MAX, &note)? == NONE);
                ensure!(
                    member.commit(cluster, 1, &format!("{note}n"))?
                        == Code::OffsetMetadataTooLarge as i16
                );
                ensure!(member.committed(cluster)? == (i64::MAX, note.clone()));
            }
            transfer(cluster)?;
            ensure!(member.state(cluster)? == ("Stable".to_owned(), true));
            ensure!(member.delete(cluster)? == Code::NonEmptyGroup as i16);
            ensure!(member.leave(cluster)? == NONE);
            ensure!(member.state(cluster)? == ("Empty".to_owned(), true));
            ensure!(member.delete(cluster)? == NONE);
            ensure!(member.state(cluster)? == ("Dead".to_owned(), false));
            ensure!(member.delete(cluster)? == Code::GroupIdNotFound as i16);
            ensure!(member.committed(cluster)?.0 == -1);
        }
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_neighbour_neither_takes_nor_sees_a_group() {
    let name = "a_neighbour_neither_takes_nor_sees_a_group";
    if !has_clients(name) {
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    init(dir.path(), "demo").expect("a file is written");
    let config = format!("--config={}", dir.path().join("demo.toml").display());
    on_three_with(name, 1, &[&config], |cluster, _| {
        let plain = Target::start(cluster)?;
        let a = plain.with_token(dir.path(), "--name=a --may=append,read --prefix=a. --group=*")?;
        let b = plain.with_token(dir.path(), "--name=b --may=append,read --prefix=b. --group=*")?;
        let write =
            |topic, value| format!("kcat.produce('{topic}', [Record(0, None, b'{value}', [])])");
        let read =
            |value| format!("assert confluent.consume('b.t', 'workers', 1)[0].value == b'{value}'");
        let listed = |names| {
            format!(
                "client = confluent.admin.AdminClient(confluent.librdkafka()); \
                 assert [it.group_id for it in client.list_consumer_groups().result().valid] == {names}"
            )
        };
        a.call(&write("a.t", "own"))?;
        b.call(&format!("{}; {}", write("b.t", "first"), read("first")))?;

        // The position of a reader on another port gives no right to the group.
        let (client, position) = (cluster.client(), Position::at("workers", 1));
        cluster.run(client.atomic().position(&client.stream("a.t"), position).send())?;
        a.refuses("confluent.consume('a.t', 'workers', 1)", "GROUP_AUTHORIZATION_FAILED")?;
        await_logged_anywhere(
            cluster,
            "it has members or offsets on topics that this client may not read",
        )?;
        for method in ["describe_consumer_groups", "delete_consumer_groups"] {
            a.refuses(
                &format!("confluent.ask('{method}', 'workers')"),
                "GROUP_AUTHORIZATION_FAILED",
            )?;
        }
        a.call(&listed("[]"))?;
        b.call(&format!(
            "{}; {}; {}",
            write("b.t", "second"),
            read("second"),
            listed("['workers']")
        ))
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_negative_offset_is_stored_for_kafka_alone() {
    on_three("a_negative_offset_is_stored_for_kafka_alone", 1, |cluster, _| {
        let client = Bare::start(cluster, "g")?;
        for offset in [-2, -1, i64::MIN + 1] {
            ensure!(client.commit(cluster, offset, "note")? == NONE);
            ensure!(client.committed(cluster)? == (offset, "note".to_owned()));
        }
        ensure!(client.commit(cluster, i64::MIN, "note")? != NONE);
        let shown = says(&format!("groups g --json {}", at(cluster, &[1, 2, 3])), 0, "default")?;
        ensure!(!shown.contains("922337203685477"), "{shown}");
        let prune = format!("consumer prune --idle 1ms {}", at(cluster, &[1, 2, 3]));
        soon(|| says(&prune, 0, "and their negative offsets"))?;
        ensure!(client.committed(cluster)? == (-1, String::new()));
        Ok(())
    });
}
