//! Transactions of Kafka's clients on real processes. Their scripts are in `conformance/kafka`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use rustix::process::Signal;
use serde_json::json;
use tercet_client::Start;
use tercet_testkit::Cluster;
use tercet_testkit::kafka::messages::describe_producers_response::ProducerState;
use tercet_testkit::kafka::{Connection, make, text};

use super::clients::{Script, TIMEOUT, Target, has_clients};
use crate::api::streams_http::Port;
use crate::cli::backups::restore;
use crate::security::secrets::{init, told};
use crate::support::operator::{at, says, soon};
use crate::{await_logged_anywhere, await_metric, on_three, on_three_with};

/// Runs the lines that it is given, in one process of `session.py`.
pub(crate) struct Session(Script);

impl Session {
    fn new(target: &Target) -> anyhow::Result<Self> {
        target.spawn(&["session.py"]).map(Self)
    }

    /// Runs a line, and checks that its outcome has a text.
    fn gets(&mut self, line: &str, part: &str) -> anyhow::Result<()> {
        self.0.send(line)?;
        let said = self.0.lines.recv_timeout(TIMEOUT).with_context(|| line.to_owned())?;
        ensure!(if part == "ok" { said == part } else { said.contains(part) }, "{line}: {said}");
        Ok(())
    }

    pub(crate) fn run(&mut self, line: &str) -> anyhow::Result<()> {
        self.gets(line, "ok")
    }

    /// Checks what Kafka's consumers of committed records and the client port show of a topic.
    fn reads(&mut self, cluster: &Cluster, topic: &str, expected: &str) -> anyhow::Result<()> {
        self.run(&format!("same(read('{topic}'), '{expected}')"))?;
        let found = cluster.run(values(cluster, topic))?.join(" ");
        ensure!(found == expected, "{topic} has {found:?}, not {expected:?}");
        Ok(())
    }
}

async fn values(cluster: &Cluster, stream: &str) -> anyhow::Result<Vec<String>> {
    let (mut reader, mut values) =
        (cluster.client().stream(stream).read(Start::First).await?, Vec::new());
    while let Some(record) = reader.next().await? {
        values.push(String::from_utf8(record.value.unwrap_or_default().into())?);
    }
    Ok(values)
}

fn connect(cluster: &Cluster, node: usize) -> anyhow::Result<Connection> {
    Connection::open(&cluster.status(node).context("it runs")?.kafka_address)
}

/// Describes the one producer of the topic `a`, which has one partition.
fn only_producer(cluster: &Cluster) -> anyhow::Result<ProducerState> {
    let topic = make!(describe_producers_request::TopicRequest {
        name: text("a"),
        partition_indexes: vec![0]
    });
    let request = make!(DescribeProducersRequest { topics: vec![topic] });
    let topic = connect(cluster, cluster.await_leader()?)?.ask(0, &request)?.topics.remove(0);
    ensure!(topic.name.as_str() == "a" && topic.partitions.len() == 1, "{topic:?}");
    let partition = &topic.partitions[0];
    let has_error = partition.error_code != 0 || partition.error_message.is_some();
    ensure!(partition.partition_index == 0 && !has_error, "{partition:?}");
    ensure!(partition.active_producers.len() == 1, "{partition:?}");
    Ok(partition.active_producers[0].clone())
}

/// Starts a session with a token, for which it takes the arguments of `tercet token`.
type Login<'a> = &'a dyn Fn(&str) -> anyhow::Result<Session>;

/// Runs a test on a secured cluster. The body also gets the flag that names the cluster's file.
fn with_tokens(name: &str, body: impl FnOnce(&mut Cluster, &str, Login) -> anyhow::Result<()>) {
    if !has_clients(name) {
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    init(dir.path(), "demo").expect("a file is written");
    let config = format!("--config={}", dir.path().join("demo.toml").display());
    on_three_with(name, 1, &[&config], |cluster, _| {
        let plain = Target::start(cluster)?;
        let session = |arguments: &str| Session::new(&plain.with_token(dir.path(), arguments)?);
        body(cluster, &config, &session)
    });
}

pub(crate) fn with_session(
    name: &str,
    body: impl FnOnce(&mut Cluster, &mut Session) -> anyhow::Result<()>,
) {
    if has_clients(name) {
        on_three(name, 1, |cluster, _| {
            let mut session = Session::new(&Target::start(cluster)?)?;
            session.run("[confluent.create(topic, 1, {}) for topic in 'ab']; p = producer('p')")?;
            body(cluster, &mut session)
        });
    }
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_tombstone_finds_its_key_in_an_open_transaction() {
    with_session("a_tombstone_finds_its_key_in_an_open_transaction", |cluster, s| {
        s.run("confluent.create('table', 4, {'cleanup.policy': 'compact'})")?;
        // Tercet's hash sends this key to partition 0, and librdkafka's to 3.
        s.run("p.begin_transaction(); p.produce('table', '4', 'coffee', 1); p.flush(TIMEOUT)")?;
        let tombstone = tercet_client::v1::NewRecord::tombstone("coffee");
        let done = cluster.run(cluster.client().stream("table").append([tombstone]))?;
        ensure!((done.response.stream(), done.first_seq) == ("table:1", 2), "{done:?}");
        s.run("commit(p)")
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_transaction_outlives_its_leader_and_ends_whole() {
    with_session("a_transaction_outlives_its_leader_and_ends_whole", |cluster, s| {
        s.run("begin(p, 'one', 'a', 'b'); send_offset(p, 'g', 'a', 7)")?;
        cluster.run(cluster.client().stream("a").append(["native"]))?;
        cluster.kill(cluster.await_leader()?)?;
        s.run("same(read('a'), '')")?;
        s.run("same(read('a', 'read_uncommitted'), 'one native')")?;
        s.gets("offset_of('g', 'a', 1)", "TIMED_OUT")?;
        s.run("commit(p); same(offset_of('g', 'a'), 7)")?;
        s.reads(cluster, "a", "one native")?;

        // librdkafka still has the dead node as the coordinator of the group.
        s.run("begin(p, 'zombie', 'a', 'b'); send_offset(p, 'g', 'a', 8); q = producer('p')")?;
        s.gets("commit(p)", "_FENCED")?;
        s.run("begin(q, 'two', 'b'); commit(q); same(offset_of('g', 'a'), 7)")?;
        s.reads(cluster, "a", "one native")?;
        s.reads(cluster, "b", "one two")?;

        s.gets("begin(q, 'x', 'default'); commit(q)", "INVALID_RECORD")?;
        await_logged_anywhere(cluster, "it takes no transactions")?;
        s.gets("producer('long', 900_001)", "INVALID_TRANSACTION_TIMEOUT")?;

        s.run("r = producer('r'); begin(r, 'three', 'a', 'b'); confluent.delete('a'); commit(r)")?;
        s.reads(cluster, "b", "one two three")?;

        s.run("begin(r, 'aborted', 'b', 'b'); r.abort_transaction()")?;
        says(&format!("trim --stream=b --keep=2 {}", at(cluster, &[1, 2, 3])), 0, "b begins with")?;
        s.reads(cluster, "b", "two three")
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn an_operator_sees_and_aborts_a_transaction() {
    with_session("an_operator_sees_and_aborts_a_transaction", |cluster, s| {
        let (nodes, leader) = (at(cluster, &[1, 2, 3]), cluster.await_leader()?);
        says(&format!("transactions {nodes}"), 0, "no transaction is open")?;
        s.run("begin(p, 'stuck', 'a'); q = producer('q', 1000); begin(q, 'late', 'b')")?;
        await_metric(cluster, leader, "tercet_transactions_open", 1.0)?;
        s.gets("commit(q)", "_FENCED")?;
        cluster.run(cluster.client().stream("a").append(["native"]))?;
        says(&format!("transactions {nodes}"), 0, "a from 1")?;
        let mut connection = connect(cluster, leader)?;
        let list = make!(ListTransactionsRequest { state_filters: vec![text("Ongoing")] });
        let listed = connection.ask(0, &list)?.transaction_states;
        ensure!(listed.len() == 1 && listed[0].transactional_id.as_str() == "p", "{listed:?}");
        ensure!(listed[0].transaction_state.as_str() == "Ongoing", "{listed:?}");
        let describe = make!(DescribeTransactionsRequest { transactional_ids: vec![text("p")] });
        let described = connection.ask(0, &describe)?.transaction_states.remove(0);
        ensure!(described.transactional_id.as_str() == "p", "{described:?}");
        ensure!(described.transaction_state.as_str() == "Ongoing", "{described:?}");
        let written = make!(describe_transactions_response::TopicData {
            topic: text("a"),
            partitions: vec![0]
        });
        ensure!(described.topics == [written], "{described:?}");
        let producer = only_producer(cluster)?;
        ensure!(producer.current_txn_start_offset == 0, "{producer:?}");
        soon(|| says(&format!("explain {nodes}"), 0, "The transaction of \"p\" has been open"))?;
        says(&format!("transactions abort q {nodes}"), 1, "has no open transaction")?;
        says(&format!("transactions abort p {nodes}"), 0, "is aborted")?;
        s.reads(cluster, "a", "native")?;
        s.reads(cluster, "b", "")?;
        s.gets("commit(p)", "_FENCED")?;
        await_logged_anywhere(cluster, "an operator has aborted its transaction")?;
        let said = says(&format!("explain {nodes}"), 0, "healthy")?;
        ensure!(!said.contains("transaction"), "{said}");
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_producer_is_described_with_the_time_of_its_last_record() {
    with_session("a_producer_is_described_with_the_time_of_its_last_record", |cluster, s| {
        s.run("begin(p, 'one', 'a'); p.produce('a', 'two', timestamp=1234); commit(p)")?;
        s.run("begin(p, 'elsewhere', 'b'); commit(p)")?;
        let before = only_producer(cluster)?;
        ensure!(before.last_timestamp == 1234, "{before:?}");
        (1..=3).try_for_each(|id| cluster.kill(id))?;
        cluster.start_all()?;
        cluster.await_healed()?;
        ensure!(only_producer(cluster)? == before, "a restart changes the description");
        cluster.run(cluster.client().stream("a").append(["native"]))?;
        says(&format!("trim --stream=a --keep=1 {}", at(cluster, &[1, 2, 3])), 0, "a begins with")?;
        let unknown = before.with_last_timestamp(-1);
        ensure!(only_producer(cluster)? == unknown, "a trimmed record has a time");
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_full_table_refuses_new_ids_and_serves_the_old_ones() {
    with_session("a_full_table_refuses_new_ids_and_serves_the_old_ones", |cluster, s| {
        s.run("begin(p, 'one', 'a')")?;
        s.gets("[producer(str(it) * 15_000, wait=5) for it in range(10, 40)]", "Policy violation")?;
        await_logged_anywhere(cluster, "give each instance of a program the same id")?;
        s.run("commit(p); p = producer('p'); begin(p, 'two', 'a'); commit(p)")?;
        s.reads(cluster, "a", "one two")
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_compaction_waits_for_a_transaction() {
    with_session("a_compaction_waits_for_a_transaction", |cluster, s| {
        s.run("confluent.create('c', 1, {'cleanup.policy': 'compact'})")?;
        s.run("begin(p, 'old', 'c'); commit(p); begin(p, 'kept', 'c'); commit(p)")?;
        s.run("begin(p, 'aborted', 'c')")?;
        let compact = format!("stream compact c {}", at(cluster, &[1, 2, 3]));
        says(&format!("{compact} --timeout=1s"), 4, "has an open transaction")?;
        s.run("p.abort_transaction()")?;
        says(&compact, 0, "compacted")?;
        s.reads(cluster, "c", "kept")
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_restore_aborts_what_was_open() {
    with_session("a_restore_aborts_what_was_open", |cluster, s| {
        s.run("begin(p, 'kept', 'a', 'b'); commit(p); begin(p, 'no', 'a'); p.abort_transaction()")?;
        s.run("begin(p, 'open', 'a', 'b'); send_offset(p, 'g', 'a', 7)")?;
        cluster.run(cluster.client().submit(["a record of default"]))?;
        let backup = cluster.dir().join("b");
        says(&format!("backup {} {}", backup.display(), at(cluster, &[1, 2, 3])), 0, "backed up")?;
        let said = says(&format!("verify {}", backup.display()), 0, "at most 6 records")?;
        ensure!(said.contains("open at its end: a from record 4, b from record 2"), "{said}");
        let said = says(&format!("inspect {}", backup.display()), 0, "can remove records")?;
        ensure!(!said.contains("aborts"), "{said}");
        says(&format!("inspect --entries {}", backup.display()), 0, "aborts the transaction")?;
        s.run("p.produce('a', 'lost'); p.flush()")?;
        restore(cluster, &[1, 2, 3], "")?;
        s.gets("commit(p)", "_FENCED")?;
        s.run(
            "assert offset_of('g', 'a') < 0; q = producer('q'); begin(q, 'new', 'a'); commit(q)",
        )?;
        s.reads(cluster, "a", "kept new")?;
        s.reads(cluster, "b", "kept")
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_transaction_keeps_to_the_prefix_of_its_client() {
    with_tokens("a_transaction_keeps_to_the_prefix_of_its_client", |cluster, config, session| {
        let mut shop = session("--name=shop --may=append,read --prefix=shop. --group=*")?;
        let mut bank = session("--name=bank --may=append,read --prefix=bank. --group=*")?;
        session("--name=reader --may=read")?.gets("producer('p')", "TRANSACTIONAL_ID_AUTH")?;

        // Neither client fences the other, though both have the same transactional id.
        shop.run("p = producer('p'); begin(p, 'one', 'shop.a')")?;
        bank.run("p = producer('p'); begin(p, 'one', 'bank.a')")?;
        let abort = format!("transactions abort p {config} {}", at(cluster, &[1, 2, 3]));
        says(&abort, 2, "--client")?;
        says(&format!("{abort} --client=bank"), 0, "is aborted")?;
        shop.run("commit(p); same(read('shop.a'), 'one')")?;
        shop.gets("begin(p, 'x', 'shop.a', 'bank.a'); commit(p)", "failed delivery")?;
        shop.run("p.abort_transaction(); p.begin_transaction()")?;
        shop.gets("send_offset(p, 'g', 'bank.a', 1)", "TOPIC_AUTHORIZATION_FAILED")?;
        shop.run("p.abort_transaction(); same(read('shop.a'), 'one')")
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn an_operators_tool_names_and_fences_the_ids_of_other_clients() {
    with_tokens(
        "an_operators_tool_names_and_fences_the_ids_of_other_clients",
        |cluster, config, session| {
            let mut shop = session("--name=shop --may=append,read --group=*")?;
            let mut bank = session("--name=bank --may=append,read --group=*")?;
            let mut operator = session("--name=ops --may=operate")?;
            operator.run("from with_kafka_python import open_transactions")?;
            shop.run(
                "p, q, idle = map(producer, 'pqi'); begin(p, 'one', 'a'); begin(q, 'one', 'c')",
            )?;
            operator.run("fence('q'); fence('i'); same(open_transactions(), {'a': 'p'})")?;
            shop.gets("commit(q)", "_FENCED")?;
            shop.gets("begin(idle, 'one', 'c'); commit(idle)", "fenced")?;
            await_logged_anywhere(cluster, "an operator has aborted its transaction")?;
            await_logged_anywhere(cluster, "asks to fence the transactional id")?;

            // These fence nobody: a tool without `operate`, an ambiguous id, and an operator's producer.
            bank.run("fence('p'); p = producer('p'); begin(p, 'one', 'b')")?;
            operator.gets("fence('p', 2)", "KafkaException")?;
            await_logged_anywhere(cluster, "several clients have the transactional id")?;
            operator
                .run("producer('p'); names = open_transactions(); same(set(names), set('ab'))")?;
            operator.gets("fence('p', 2)", "KafkaException")?;

            // A qualified name needs no particular `client.id`.
            operator.run("producer(names['b'])")?;
            bank.gets("commit(p)", "_FENCED")?;
            shop.run("commit(p); same([read(topic) for topic in 'abc'], ['one', '', ''])")?;

            // The second request finds the id of the revoked client idle.
            bank.run("r = producer('r'); begin(r, 'one', 'b')")?;
            says(&format!("token revoke bank {config} {}", at(cluster, &[1, 2, 3])), 0, "revoked")?;
            operator.run("fence('r'); same(open_transactions(), {}); fence('r')")
        },
    );
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_delayed_commit_or_abort_does_not_end_the_next_transaction() {
    let name = "a_delayed_commit_or_abort_does_not_end_the_next_transaction";
    if has_clients(name) {
        on_three(name, 1, |cluster, _| Target::start(cluster)?.run(&["delayed.py"]));
    }
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_new_leader_ends_the_connections_on_which_it_would_refuse_a_commit() {
    let name = "a_new_leader_ends_the_connections_on_which_it_would_refuse_a_commit";
    with_session(name, |cluster, s| {
        let next = cluster.await_leader()? % 3 + 1;
        let mut old = connect(cluster, next)?;
        // In version 0, no topics mean all.
        old.ask(0, &make!(MetadataRequest { topics: Some(Vec::new()) }))?;
        s.run("begin(p, 'one', 'a')")?;
        says(&format!("transfer {next} {}", at(cluster, &[1, 2, 3])), 0, "leads")?;
        let after = old.receive_bytes().context("the connection stays open")?;
        ensure!(after.is_none(), "{after:?}");
        s.run("commit(p)")?;
        s.reads(cluster, "a", "one")
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_commit_undoes_neither_a_reset_nor_a_deletion() {
    with_session("a_commit_undoes_neither_a_reset_nor_a_deletion", |cluster, s| {
        let nodes = at(cluster, &[1, 2, 3]);
        s.run("begin(p, 'one', 'a'); [send_offset(p, group, 'a', 7) for group in 'ghij']")?;
        says(&format!("group reset g first {nodes}"), 0, "")?;
        says(&format!("group delete h {nodes}"), 0, "")?;
        s.run("confluent.ask('delete_consumer_groups', 'i'); commit(p)")?;
        s.run("same([offset_of(group, 'a') for group in 'ghij'], [0, -1001, -1001, 7])")
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_group_and_a_neighbours_consumer_share_a_name() {
    let name = "a_group_and_a_neighbours_consumer_share_a_name";
    if !has_clients(name) {
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    init(dir.path(), "demo").expect("a file is written");
    let (file, authority) = (dir.path().join("demo.toml"), dir.path().join("authority.pem"));
    on_three_with(name, 1, &[&format!("--config={}", file.display())], |cluster, _| {
        let rights = |name| format!("--name={name} --may=operate --prefix={name}. --group=*");
        let mut kafka =
            Session::new(&Target::start(cluster)?.with_token(dir.path(), &rights("a"))?)?;
        std::fs::write(&authority, told("ca", &file, &[])?)?;
        let port_of = |name| -> anyhow::Result<Port> {
            let token =
                told("token", &file, &Vec::from_iter(rights(name).split(' ').chain(["--bearer"])))?;
            let header = format!("Authorization: Bearer {}", token.trim());
            let options =
                vec!["--cacert".into(), authority.display().to_string(), "-H".into(), header];
            Ok(Port {
                url: format!("https://{}", cluster.address(cluster.await_leader()?)),
                options,
            })
        };
        let (a, b) = (port_of("a")?, port_of("b")?);
        a.text("POST /v1/streams/a.t/records", &["-d", "x"], 200)?;
        b.text("POST /v1/streams/b.t/records", &["-d", "x"], 200)?;
        let store = |stream| format!("PUT /v1/streams/{stream}/consumers/g?next_seq=2");
        for step in [
            "c = consumer('g'); c.subscribe(['a.t']); [c.poll(0.1) for _ in iter(lambda: len(c.assignment()), 1)]",
            "p = producer('p'); begin(p, 'one'); send_offset(p, 'g', 'a.t', 7)",
            "commit(p)",
        ] {
            kafka.run(step)?;
            b.text(&store("b.t"), &[], 200)?;
            b.text("POST /v1/groups/g/reset?to=first", &[], 200)?;
            let own = json!({"kafka": false, "members": [], "offsets": [{"stream": "b.t", "next_seq": 1}]});
            b.json("GET /v1/groups/g", &[], 200, own)?;
            b.text("DELETE /v1/groups/g", &[], 200)?;
            b.text("GET /v1/groups/g", &[], 404)?;
        }
        kafka.run("same(offset_of('g', 'a.t'), 7)")?;
        ensure!(a.text(&store("a.t"), &[], 412)?.contains("has members"));
        let position = r#"{"positions":[{"stream":"a.t","consumer":"g","next_seq":2}]}"#;
        ensure!(a.text("POST /v1/append", &["-d", position], 412)?.contains("has members"));
        kafka.run("same(offset_of('g', 'a.t'), 7)")?;

        // A pending offset alone keeps a neighbour out, and a consumer does not.
        kafka.run("begin(p, 'two'); send_offset(p, 'h', 'a.t', 8)")?;
        b.text("DELETE /v1/groups/h", &[], 404)?;
        let late = b.text("POST /v1/groups/i/reset?since=2962-12-30T00:00Z&topic=b.t", &[], 400)?;
        ensure!(late.contains("is in the future"), "{late}");
        b.text("POST /v1/groups/i/reset?to=end&topic=b.t", &[], 200)?;
        a.text("POST /v1/groups/i/reset?to=first&topic=a.t", &[], 200).map(drop)
    });
}

/// Checks that each transfer has one debit and one credit in all partitions, and returns their number.
fn audit(cluster: &Cluster) -> anyhow::Result<u64> {
    let mut halves = BTreeMap::<u64, Vec<i64>>::new();
    for stream in (0..6).map(|number| format!("accounts:{number}")) {
        for value in cluster.run(values(cluster, &stream))? {
            let words = Vec::from_iter(value.split(' '));
            halves.entry(words[0].parse()?).or_default().push(words[2].parse()?);
        }
    }
    let wrong = halves.iter().find(|(_, it)| it.len() != 2 || it[0] != -it[1]);
    ensure!(wrong.is_none(), "a transfer has the amounts {wrong:?}");
    Ok(halves.len() as u64)
}

#[test]
#[ignore = "run by cargo xtask test"]
fn each_transfer_of_a_bank_counts_once() {
    const NAME: &str = "each_transfer_of_a_bank_counts_once";
    /// It outlasts the tellers' session timeout, and in every second case their transaction timeout.
    const PAUSES: [Duration; 2] = [Duration::from_millis(2_500), Duration::from_secs(5)];
    if !has_clients(NAME) {
        return;
    }
    on_three_with(NAME, 100, &["--segment=1MiB"], |cluster, run| {
        let target = Target::start(cluster)?;
        target.call("confluent.create('transfers', 6, {}); confluent.create('accounts', 6, {})")?;
        let teller =
            |number: usize| target.spawn(&["bank.py", "teller", &format!("teller-{number}")]);
        let mut tellers = [teller(0)?, teller(1)?, teller(2)?];
        let (mut feed, auditor) =
            (target.spawn(&["bank.py", "feed"])?, target.spawn(&["bank.py", "audit"])?);
        let (mut whole, mut errors) = (0, BTreeSet::new());
        let mut await_whole = |count: u64| {
            while whole < count {
                whole =
                    auditor.lines.recv_timeout(TIMEOUT).context("the audit has ended")?.parse()?;
            }
            anyhow::Ok(())
        };
        let per_fault = if run.is_full { 1_000 } else { 300 };
        run.variants(6);
        while run.again() {
            feed.produce(per_fault)?;
            await_whole((run.begun - 1) * per_fault + 1 + run.random.below(per_fault / 4))?;
            let (leader, one) = (cluster.await_leader()?, run.random.node(3) - 1);
            match run.begun % 6 {
                0 => (1..=3).try_for_each(|id| cluster.kill(id))?,
                1 => cluster.kill(leader)?,
                2 => cluster.kill(leader).and_then(|()| cluster.wipe(leader))?,
                3 => {
                    cluster.signal(leader, Signal::STOP)?;
                    std::thread::sleep(PAUSES[0]);
                    cluster.signal(leader, Signal::CONT)?;
                }
                4 => tellers[one] = teller(one)?,
                _ => {
                    tellers[one].signal(Signal::STOP)?;
                    std::thread::sleep(PAUSES[usize::from(run.begun % 12 == 11)]);
                    tellers[one].signal(Signal::CONT)?;
                }
            }
            cluster.start_all()?;
            await_whole(run.begun * per_fault)?;
            cluster.await_healed()?;
            errors.extend(tellers.iter().flat_map(|teller| teller.lines.try_iter()));
        }
        let (count, found) = (run.begun * per_fault, audit(cluster)?);
        ensure!(found == count, "{found} transfers of {count}");
        run.note(format!("{count} transactions; the tellers began anew after {errors:?}"));
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn the_greatest_producer_id_stops_no_cluster() {
    on_three("the_greatest_producer_id_stops_no_cluster", 1, |cluster, _| {
        Target::start(cluster)?;
        let init = make!(InitProducerIdRequest {
            transactional_id: Some(text("t")),
            transaction_timeout_ms: 60_000,
            producer_id: i64::MAX.into(),
            producer_epoch: 0,
        });
        let response = connect(cluster, cluster.await_leader()?)?.ask(3, &init)?;
        ensure!(response.error_code == 0, "InitProducerId fails: {response:?}");
        cluster.run(cluster.client().stream("a").append(["after"]))?;
        Ok(())
    });
}
