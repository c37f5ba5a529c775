//! Consumer groups on real processes: they outlive the leader, but not a restore.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use anyhow::{Context as _, bail, ensure};
use bytes::{Buf as _, BufMut as _, Bytes};
use tercet_client::Position;
use tercet_kafka::{Api, Code};
use tercet_testkit::Cluster;

use crate::backups::restore;
use crate::kafka::{Script, Target, has_clients};
use crate::operator::{at, says, soon};
use crate::releases::install;
use crate::secrets::init;
use crate::{PATIENCE, await_logged_anywhere, on_three, on_three_with};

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

/// The body of a request in the oldest encoding.
#[derive(Default)]
pub(crate) struct Body(pub(crate) Vec<u8>);

impl Body {
    pub(crate) fn int(mut self, number: i32) -> Self {
        self.0.put_i32(number);
        self
    }

    pub(crate) fn long(mut self, number: i64) -> Self {
        self.0.put_i64(number);
        self
    }

    pub(crate) fn text(mut self, text: &str) -> Self {
        self.0.put_i16(text.len().try_into().expect("it is short"));
        self.0.put_slice(text.as_bytes());
        self
    }

    pub(crate) fn bytes(self, bytes: &[u8]) -> Self {
        let mut body = self.int(bytes.len().try_into().expect("they are short"));
        body.0.put_slice(bytes);
        body
    }
}

fn text(response: &mut Bytes) -> String {
    let length = usize::from(response.get_u16());
    String::from_utf8_lossy(&response.split_to(length)).into_owned()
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

    fn ask(
        &self,
        cluster: &Cluster,
        (api, version): (Api, u8),
        body: Body,
    ) -> anyhow::Result<Bytes> {
        let (address, mut socket) = (&self.addresses[cluster.await_leader()? - 1], None);
        cluster.await_statuses("the port opens", |_| {
            socket = TcpStream::connect(address).ok();
            socket.is_some()
        })?;
        let (mut socket, mut length) = (socket.context("it was awaited")?, [0; 4]);
        let head = [0, api as u8, 0, version, 0, 0, 0, 7, 0, 0];
        socket.set_read_timeout(Some(PATIENCE))?;
        socket.write_all(&Body::default().bytes(&[&head[..], &body.0].concat()).0)?;
        socket.read_exact(&mut length)?;
        let mut response = vec![0; u32::from_be_bytes(length) as usize];
        socket.read_exact(&mut response)?;
        Ok(Bytes::from(response).slice(4..))
    }

    fn named(&self) -> Body {
        Body::default().text(&self.group)
    }

    fn membership(&self) -> Body {
        self.named().int(self.generation).text(&self.id)
    }

    /// Joins as the only member, and assigns. Returns the first error.
    fn join(&mut self, cluster: &Cluster) -> anyhow::Result<i16> {
        let subscription = Body(vec![0, 0]).int(1).text("default").0;
        let body = self.named().int(600_000).text("").text("consumer").int(1).text("range");
        let response = &mut self.ask(cluster, (Api::JoinGroup, 0), body.bytes(&subscription))?;
        if let code @ 1.. = response.get_i16() {
            return Ok(code);
        }
        (self.generation, _, self.id) = (response.get_i32(), text(response), text(response));
        let body = self.membership().int(1).text(&self.id).bytes(b"share");
        Ok(self.ask(cluster, (Api::SyncGroup, 0), body)?.get_i16())
    }

    fn commit(&self, cluster: &Cluster, offset: i64, note: &str) -> anyhow::Result<i16> {
        let body =
            self.membership().long(-1).int(1).text("default").int(1).int(0).long(offset).text(note);
        let response = self.ask(cluster, (Api::OffsetCommit, 2), body)?;
        Ok(response.slice(response.len() - 2..).get_i16())
    }

    /// Returns the codes of a heartbeat and of a commit.
    fn codes(&self, cluster: &Cluster) -> anyhow::Result<[i16; 2]> {
        let heartbeat = self.ask(cluster, (Api::Heartbeat, 0), self.membership())?.get_i16();
        Ok([heartbeat, self.commit(cluster, 0, "")?])
    }

    fn committed(&self, cluster: &Cluster) -> anyhow::Result<(i64, String)> {
        let body = self.named().int(1).text("default").int(1).int(0);
        let response = &mut self.ask(cluster, (Api::OffsetFetch, 1), body)?.slice(21..);
        Ok((response.get_i64(), text(response)))
    }

    fn leave(&self, cluster: &Cluster) -> anyhow::Result<i16> {
        Ok(self.ask(cluster, (Api::LeaveGroup, 0), self.named().text(&self.id))?.get_i16())
    }

    fn delete(&self, cluster: &Cluster) -> anyhow::Result<i16> {
        let response =
            self.ask(cluster, (Api::DeleteGroups, 0), Body::default().int(1).text(&self.group))?;
        Ok(response.slice(response.len() - 2..).get_i16())
    }

    /// Returns the state of the group, and whether it is listed.
    fn state(&self, cluster: &Cluster) -> anyhow::Result<(String, bool)> {
        let list = &mut self.ask(cluster, (Api::ListGroups, 0), Body::default())?;
        let described = &mut self.ask(
            cluster,
            (Api::DescribeGroups, 0),
            Body::default().int(1).text(&self.group),
        )?;
        let (NONE, count, 1, NONE) =
            (list.get_i16(), list.get_i32(), described.get_i32(), described.get_i16())
        else {
            bail!("the list or the description is refused");
        };
        let is_listed = (0..count).any(|_| (text(list), text(list)).0 == self.group);
        Ok(((text(described), text(described)).1, is_listed))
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
fn an_upgrade_stores_the_running_groups() {
    on_three("an_upgrade_stores_the_running_groups", 1, |cluster, _| {
        install(cluster, "75e7340")?;
        let mut member = Bare::start(cluster, "running")?;
        let mut odd = member.stranger("my group");
        ensure!(odd.join(cluster)? == Code::InvalidGroupId as i16);
        await_logged_anywhere(cluster, "until you run tercet upgrade")?;
        ensure!(member.join(cluster)? == NONE);
        transfer(cluster)?;
        ensure!(member.codes(cluster)?[0] == UNKNOWN_MEMBER, "version 3 stores no members");

        ensure!(member.join(cluster)? == NONE);
        ensure!(member.codes(cluster)? == [NONE; 2]);
        says(&format!("upgrade {}", at(cluster, &[1, 2, 3])), 0, "the cluster has version")?;
        ensure!(member.codes(cluster)? == [NONE; 2]);
        cluster.kill(cluster.await_leader()?)?;
        ensure!(member.codes(cluster)? == [NONE; 2]);
        ensure!(odd.join(cluster)? == NONE);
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
