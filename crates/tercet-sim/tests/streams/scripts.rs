//! Plays the pages in `tests/scripts/` on three simulated nodes. The README there has their language.

mod consumers;

use std::fmt::Debug;
use std::path::Path;
use std::sync::Arc;

use futures_channel::oneshot;
use tercet_kafka::coordinator::{Ask, GroupAnswer, Joiner};
use tercet_kafka::embedded::{assigned, encode_subscription};
use tercet_kafka::groups::{CONSUMER, CommittedOffset, Join, MemberId, Membership, SyncRequest};
use tercet_kafka::host::{Host, InTransaction, OffsetChange, OffsetPurpose};
use tercet_kafka::pipeline::{Gaps, Pipeline};
use tercet_replica::{Request, RequestName};
use tercet_sim::broker::{Anonymous, Broker, SimNode};
use tercet_streams::{
    Catalog, Isolation, NewRecord, ProducerConnection, ProducerEpoch, RecordBatch, StreamRecord,
    TransactionRequest, TransactionStep, offset_of_seq,
};

use super::*;

const GROUP: &str = "g";
const OVER: ProducerConnection = ProducerConnection { id: 1, opened_at: u64::MAX };
const TRANSACTION_TIMEOUT: Duration = Duration::from_mins(1);
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Default)]
struct Client {
    /// Its transactional id and its instance, if it is a producer.
    holds: Option<(Arc<str>, ProducerEpoch)>,
    sequences: BTreeMap<String, u32>,
    /// Whether it speaks version 2 of transactions.
    raises_epochs: bool,
    instance: Option<String>,
    /// Its generation, if it has joined the group.
    generation: Option<i32>,
    waiting: Option<oneshot::Receiver<GroupAnswer>>,
}

struct Player {
    cluster: Cluster,
    leader: NodeId,
    broker: Broker,
    gaps: Gaps,
    clients: BTreeMap<String, Client>,
}

fn list(items: impl IntoIterator<Item = String>) -> String {
    let text = Vec::from_iter(items).join(", ");
    if text.is_empty() { "nothing".to_owned() } else { text }
}

fn ok_or<T>(result: Result<T, impl Debug>) -> String {
    result.map_or_else(|why| format!("{why:?}"), |_| "ok".to_owned())
}

fn record(word: &&str) -> NewRecord {
    let (key, value) =
        word.split_once('=').map_or((None, *word), |(key, value)| (Some(key), value));
    let bytes = |text: &str| Bytes::from(text.to_owned());
    NewRecord {
        key: key.map(bytes),
        value: (!value.is_empty()).then(|| bytes(value)),
        ..NewRecord::default()
    }
}

fn show(record: &StreamRecord) -> String {
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    let key = record.key.as_ref().map(|key| text(key) + "=").unwrap_or_default();
    format!("{} {key}{}", record.seq, record.value.as_ref().map(text).unwrap_or_default())
}

impl Player {
    fn new() -> Self {
        let mut cluster = Cluster::new(WorldConfig { compaction_keys_max: Some(4), ..config(1) });
        let leader = await_leader(&mut cluster.world);
        let broker = Broker::start(&cluster.world, leader, Duration::ZERO);
        Self { cluster, leader, broker, gaps: Gaps::default(), clients: BTreeMap::new() }
    }

    fn pass(&mut self, ms: u64) {
        for _ in 0..ms / 10 {
            self.broker.act(&mut self.cluster.world, &mut |_, _| Ok(())).unwrap();
            run_ms(&mut self.cluster.world, 10);
        }
    }

    fn call<F: Future<Output: Send> + Send + 'static>(
        &mut self,
        request: impl FnOnce(Arc<Host<SimNode>>) -> F,
    ) -> F::Output {
        let mut response = self.broker.request(request);
        self.response(&mut response).expect("it waits for no other client")
    }

    fn response<T>(&mut self, response: &mut oneshot::Receiver<T>) -> Option<T> {
        (0..50).find_map(|_| {
            self.pass(10);
            response.try_recv().unwrap()
        })
    }

    /// Returns what `look` finds, which must be the same on all nodes.
    fn on_all(&mut self, look: impl Fn(&Replica<tercet_wal::MemDisk>) -> String) -> String {
        assert!(run_until(&mut self.cluster.world, 5_000, converged));
        let [found, others @ ..] =
            [1, 2, 3].map(|slot| look(self.cluster.world.replica(node(slot)).unwrap()));
        assert!(others.iter().all(|other| *other == found), "{found} and {others:?}");
        found
    }

    fn inspect(&mut self, look: impl Fn(&Catalog) -> String) -> String {
        self.on_all(|replica| replica.inspect(&look).unwrap())
    }

    fn operate(&mut self, operations: Vec<Operation>) -> String {
        match self.cluster.ask(operations) {
            Err(SubmitError::Stream(error)) => format!("{:?}", error.why),
            result => ok_or(result),
        }
    }

    fn play(&mut self, words: &[&str]) -> String {
        let mut change = |stream, action| self.operate(vec![on(stream, action)]);
        match *words {
            ["create", stream, ref settings @ ..] => {
                let settings = settings.iter().map(|setting| setting.split_once('=').unwrap());
                let settings = settings.map(|(name, value)| (name.into(), Some(value.into())));
                change(stream, Action::CreateWith(Retention::default(), settings.collect()))
            }
            ["append", stream, ref records @ ..] => {
                let records = records.iter().map(record).collect();
                change(stream, Action::Append { records, expect_next: None })
            }
            ["grow", stream, "to", count] => {
                change(stream, Action::Partition { count: count.parse().unwrap(), create: None })
            }
            ["set", name, value] => change(
                "default",
                Action::GroupSettings(
                    GROUP.parse().unwrap(),
                    vec![(name.into(), Some(value.into()))],
                ),
            ),
            ["delete", stream] => change(stream, Action::Delete),
            ["trim", stream, "before", seq] => {
                change(stream, Action::Trim(TrimTo::Before(seq.parse().unwrap())))
            }
            ["compact", stream] => {
                let result = change(stream, Action::Compact);
                self.pass(5_000);
                result
            }
            ["reset", stream, offset] => {
                let (group, consumer) = (GROUP.parse().unwrap(), GROUP.parse().unwrap());
                let (idle, deletes, prefixes, expect_seq, note) = Default::default();
                let next_seq = Some(offset.parse::<u64>().unwrap() + 1);
                self.operate(vec![
                    on("default", Action::RequireIdle { group, idle, deletes, prefixes }),
                    on(
                        stream,
                        Action::Position { consumer, next_seq, expect_seq, note, purged_seq: None },
                    ),
                ])
            }
            ["wait", seconds, "s"] => {
                self.pass(1_000 * seconds.parse::<u64>().unwrap());
                "ok".to_owned()
            }
            ["restart"] | ["restart", "without", "caches"] => {
                if words.len() == 1 {
                    self.cluster.restart();
                } else {
                    self.cluster.lose_derived_files();
                }
                self.leader = await_leader(&mut self.cluster.world);
                self.broker = Broker::start(&self.cluster.world, self.leader, Duration::ZERO);
                self.pass(200);
                "ok".to_owned()
            }
            [who, ref request @ ..] if let Some(who) = who.strip_suffix(':') => {
                let mut client = self.clients.remove(who).unwrap_or_default();
                let result = self.request(who, &mut client, request);
                self.clients.insert(who.to_owned(), client);
                result
            }
            _ => self.question(words),
        }
    }

    fn question(&mut self, words: &[&str]) -> String {
        match *words {
            ["read", stream] | ["read", stream, "uncommitted"] => self.on_all(|replica| {
                let isolation =
                    if words.len() == 2 { Isolation::Committed } else { Isolation::Uncommitted };
                let reading = Reading::of(name(stream), None, Start::First, usize::MAX, usize::MAX);
                list(
                    replica
                        .read_page(reading.with_isolation(isolation))
                        .unwrap()
                        .records
                        .iter()
                        .map(show),
                )
            }),
            ["ends", stream] => self.on_all(|replica| {
                let (_, ends) = replica.ends_of(&name(stream)).unwrap().unwrap();
                let [first, stable, next] = [ends.first_seq(), ends.stable_seq(), ends.next_seq()];
                format!("first {first}, stable {stable}, next {next}")
            }),
            ["purged", stream] => self.inspect(|catalog| {
                format!(
                    "before {}",
                    catalog.partitions_of(stream)[0].compaction.unwrap().purged_seq
                )
            }),
            ["producers", stream] => self.inspect(|catalog| {
                list(catalog.producers_of(&[name(stream)])[stream].iter().map(|producer| {
                    let open = producer.open_seq.map(|seq| format!(" open from {seq}"));
                    format!(
                        "sequence {}{}",
                        producer.last_sequence.unwrap(),
                        open.unwrap_or_default()
                    )
                }))
            }),
            ["offsets"] => self.inspect(|catalog| {
                let stored =
                    catalog.consumer(GROUP).into_iter().flat_map(|group| group.positions());
                let stored =
                    stored.map(|at| format!("{} {}", at.stream, offset_of_seq(at.next_seq)));
                let pending = catalog.pending_offsets(GROUP).into_iter();
                list(stored.chain(pending.map(|stream| format!("{stream} pending"))))
            }),
            ["group"] => {
                let group = self.call(async |host| host.describe(&Anonymous, GROUP).await).unwrap();
                let members = group.members.into_iter().map(|member| member.member.id);
                list([group.state.to_owned()].into_iter().chain(members))
            }
            ["passes"] => self.cluster.cleaning().passes.to_string(),
            _ => panic!("{words:?} is no command: see tests/scripts/README.md"),
        }
    }

    fn request(&mut self, who: &str, client: &mut Client, words: &[&str]) -> String {
        let member =
            MemberId { id: client.generation.map_or("", |_| who).to_owned(), instance: None };
        let mut of = Membership {
            group: GROUP.to_owned(),
            generation: client.generation.unwrap_or(-1),
            member,
        };
        let words = if let [words @ .., "in", "generation", number] = words {
            of.generation = number.parse().unwrap();
            words
        } else {
            words
        };
        let ask = match *words {
            ["commit", stream, offset] => {
                return self.change_offsets(
                    OffsetPurpose::Commit(of),
                    &[stream],
                    offset.parse().ok(),
                );
            }
            ["send", stream, offset] => {
                self.transact(client, &["begin"]);
                let (id, by) = client.holds.clone().unwrap();
                let purpose = OffsetPurpose::CommitPending(
                    of,
                    InTransaction { id, by, over: OVER, opens: false },
                );
                return self.change_offsets(purpose, &[stream], offset.parse().ok());
            }
            ["delete", "offset", stream] => {
                return self.change_offsets(OffsetPurpose::DeleteOffsets, &[stream], None);
            }
            ["delete", "group"] => {
                return self.change_offsets(OffsetPurpose::DeleteGroup, &[], None);
            }
            ["write", stream, word] => return self.write(client, stream, word, None),
            ["write", stream, word, "as", first] => {
                return self.write(client, stream, word, first.parse().ok());
            }
            ["subscribe" | "beat", ..] => return self.consumer_heartbeat(who, client, of, words),
            ["speaks", "version", number] => {
                client.raises_epochs = number == "2";
                return "ok".to_owned();
            }
            ["has", "epoch", number] => {
                let (_, by) = client.holds.as_mut().unwrap();
                *by = ProducerEpoch::new(by.producer(), number.parse().unwrap());
                return "ok".to_owned();
            }
            ["hears"] => return self.hear(client),
            ["heartbeat"] => Ask::Heartbeat(of),
            ["leave"] => Ask::Leave(vec![of.member]),
            ["sync", ref shares @ ..] => {
                let shares = shares.iter().map(|share| share.split_once('=').unwrap());
                let assignments = shares
                    .map(|(id, share)| (id.to_owned(), consumers::assignment(share)))
                    .collect();
                Ask::Sync(SyncRequest { of, protocol_type: None, protocol: None, assignments })
            }
            ["join", topic] => Ask::Join(joiner(of.member, topic, "")),
            ["join", topic, "with", owned] => Ask::Join(joiner(of.member, topic, owned)),
            _ => return self.transact(client, words),
        };
        let id = who.to_owned();
        client.waiting = Some(self.broker.request(async move |host| {
            let Ask::Join(joiner) = ask else { return host.ask(&Anonymous, GROUP, ask).await };
            host.join(&Anonymous, joiner, || id.clone()).await
        }));
        self.hear(client)
    }

    fn hear(&mut self, client: &mut Client) -> String {
        match self.response(client.waiting.as_mut().unwrap()) {
            None => "waits".to_owned(),
            Some(GroupAnswer::Joined(joined)) => {
                client.generation = Some(joined.generation);
                let leader = if joined.leader.is_empty() { "the node" } else { &joined.leader };
                format!("generation {}, {leader} assigns", joined.generation)
            }
            Some(GroupAnswer::Assigned(answer)) => {
                client.generation = Some(answer.epoch).filter(|epoch| *epoch > 0);
                self.show_assigned(answer)
            }
            Some(GroupAnswer::Synced(synced)) if synced.assignment.starts_with(&[0]) => {
                format!("gets {}", consumers::show(assigned(synced.assignment)))
            }
            Some(GroupAnswer::Synced(synced)) => {
                format!("gets {:?}", str::from_utf8(&synced.assignment).unwrap())
            }
            Some(GroupAnswer::Alive) => "ok".to_owned(),
            Some(GroupAnswer::Left(codes)) => format!("{:?}", codes[0]).replace("None", "ok"),
            Some(GroupAnswer::Refused(code)) => format!("{code:?}"),
            Some(GroupAnswer::Denied(refusal)) => format!("{:?}", refusal.code),
            Some(other) => format!("{other:?}"),
        }
    }

    fn change_offsets(
        &mut self,
        purpose: OffsetPurpose,
        streams: &[&str],
        offset: Option<i64>,
    ) -> String {
        let offsets = streams
            .iter()
            .map(|stream| (name(stream), CommittedOffset { offset, ..CommittedOffset::default() }));
        let change = OffsetChange::new(GROUP.parse().unwrap(), purpose, offsets.collect());
        let failed = self.call(async |host| host.change_offsets(&Anonymous, change).await);
        ok_or(failed.and_then(|failed| failed.into_values().next().map_or(Ok(()), Err)))
    }

    fn transact(&mut self, client: &mut Client, words: &[&str]) -> String {
        let (id, step) = match (words, client.holds.clone()) {
            (&["init", id], _) => {
                let new_producer = self.cluster.world.now().0;
                (
                    id.into(),
                    TransactionStep::Init {
                        timeout: TRANSACTION_TIMEOUT,
                        new_producer,
                        holds: None,
                    },
                )
            }
            (["begin", streams @ ..], Some((id, by))) => {
                (id, TransactionStep::Add(by, OVER, streams.iter().copied().map(name).collect()))
            }
            (&[end @ ("commit" | "abort")], Some((id, by))) if client.raises_epochs => {
                (id, TransactionStep::EndEpoch { by, commits: end == "commit", new_producer: 0 })
            }
            (&[end @ ("commit" | "abort")], Some((id, by))) => {
                (id, TransactionStep::End(by, OVER, end == "commit"))
            }
            _ => panic!("{words:?} is no request of this client: see tests/scripts/README.md"),
        };
        let request = TransactionRequest { id: Arc::clone(&id), step };
        match self.call(async |host| {
            host.transact(&Anonymous, tercet_streams::ClientName::ANONYMOUS, request).await
        }) {
            Ok(done) if !done.results.is_empty() => {
                (client.holds, client.sequences) = (Some((id, done.instance())), BTreeMap::new());
                format!("epoch {}", done.instance().epoch())
            }
            outcome => ok_or(outcome.map_err(|failure| failure.coordinator_code())),
        }
    }

    /// Sends a batch of one record on a new connection.
    fn write(
        &mut self,
        client: &mut Client,
        stream: &str,
        word: &str,
        first: Option<u32>,
    ) -> String {
        let (by, next) =
            (client.holds.as_ref().unwrap().1, client.sequences.entry(stream.into()).or_default());
        let sequence =
            Sequence { producer: by.producer(), epoch: by.epoch(), first: first.unwrap_or(*next) };
        let mut batch = Box::new(RecordBatch::of(&[record(&word)], false));
        batch.transaction.clone_from(&client.holds);
        batch.opens_transaction = client.raises_epochs;
        let mut request = Request::of([on(stream, Action::Produce { batch, sent_bytes: 0 })]);
        request.name = RequestName::Producer(sequence);
        let world = &mut self.cluster.world;
        let placed = Pipeline::new(world.now().0).place(&mut request, 0);
        let op = world.submit_all(self.leader, vec![request])[0];
        match placed.answer(await_answer(world, op).into_outcome(), &self.gaps) {
            Ok(produced) => {
                *next = (*next).max(sequence.first + 1);
                format!("record {}", produced.offset + 1)
            }
            Err(refused) => format!("{:?}", refused.refusal.code),
        }
    }
}

fn joiner(member: MemberId, topic: &str, owned: &str) -> Joiner {
    let subscription = encode_subscription(&[topic], consumers::partitions(owned).as_slice());
    let request = Join {
        group: GROUP.to_owned(),
        session_timeout: SESSION_TIMEOUT,
        rebalance_timeout: 2 * SESSION_TIMEOUT,
        member,
        protocol_type: CONSUMER.to_owned(),
        protocols: vec![("range".to_owned(), subscription)],
        requires_known_id: false,
        may_skip_assignment: false,
    };
    let (new_id, client_id, host, topic_ids) = Default::default();
    Joiner { request, new_id, client_id, host, topic_ids }
}

fn play_folder(folder: &str) {
    let pages = Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts").join(folder);
    let (mut played, mut wrong) = (0, Vec::new());
    for path in pages.read_dir().unwrap().map(|page| page.unwrap().path()) {
        let (mut player, text) = (Player::new(), std::fs::read_to_string(&path).unwrap());
        let lines = (1..).zip(text.lines().map(str::trim));
        for (number, line) in lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')) {
            let (command, expected) = line.split_once("->").unwrap_or((line, "ok"));
            let step = crate::support::caught(|| {
                let found = player.play(&Vec::from_iter(command.split_whitespace()));
                if found == expected.trim() { Ok(()) } else { Err(found) }
            });
            wrong.extend(
                step.err()
                    .map(|found| format!("{}:{number}: {line}\n    but: {found}", path.display())),
            );
            played += 1;
        }
    }
    assert!(played > 0 && wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn the_pages_on_transactions_are_true() {
    play_folder("transactions");
}

#[test]
fn the_pages_on_groups_are_true() {
    play_folder("groups");
}

#[test]
fn the_pages_on_compaction_are_true() {
    play_folder("compaction");
}
