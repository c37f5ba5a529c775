//! `tercet import` from another Tercet. The nightly has the same from Apache Kafka.

use std::process::{Command, Stdio};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use tercet_client::v1;
use tercet_streams::format::kafka::BatchWriter;
use tercet_testkit::{Cluster, Options, StartOptions};

use crate::faults::restarts::copy_files;
use crate::kafka::clients::{Target, has_clients};
use crate::support::dirs;
use crate::support::operator::{Running, on_nodes, says, soon};
use crate::{TERCET, eventually, on_three};

/// The source of an import, and the options that name both clusters.
struct Pair {
    source: Cluster,
    there: String,
    here: String,
    from: String,
}

impl Pair {
    fn start(target: &mut Cluster, nodes: usize) -> anyhow::Result<Self> {
        let options = Options { nodes, ..Options::three("") };
        let mut source = Cluster::new_in(&dirs::memory_root(), TERCET.path(), options)?;
        let file = source.dir().join("kafka.properties");
        std::fs::write(&file, format!("bootstrap.servers={}\n", source.enable_kafka()?.join(",")))?;
        for cluster in [&mut source, target] {
            cluster.start_all()?;
            cluster.await_healed()?;
        }
        let nodes = |cluster: &Cluster| format!("--node={}", cluster.addresses().join(","));
        let (there, here) = (nodes(&source), nodes(target));
        Ok(Self { source, there, here, from: format!("--from={}", file.display()) })
    }

    fn there(&self, line: &str) -> anyhow::Result<String> {
        says(&format!("{line} {}", self.there), 0, "")
    }

    fn here(&self, line: &str, code: i32, text: &str) -> anyhow::Result<String> {
        says(&format!("{line} {}", self.here), code, text)
    }

    fn line(&self, step: &str) -> String {
        format!("import {step} {} {}", self.from, self.here)
    }

    fn import(&self, step: &str, code: i32, text: &str) -> anyhow::Result<String> {
        says(&self.line(step), code, text)
    }

    /// Appends records with keys, headers and times to a stream of the source.
    fn append(
        &self,
        stream: &str,
        numbers: std::ops::Range<u64>,
        bytes: usize,
    ) -> anyhow::Result<()> {
        let record = |number: u64| v1::NewRecord {
            value: (!number.is_multiple_of(7)).then(|| format!("{number:bytes$}").into()),
            key: Some(format!("k{}", number % 5).into()),
            headers: vec![v1::Header { name: "h".to_owned(), value: None }; (number % 3) as usize],
            time_ms: Some(1_700_000_000_000 + number),
        };
        let partition =
            if stream.contains(':') { stream.to_owned() } else { format!("{stream}:0") };
        self.source.run(self.source.client().stream(partition).append(numbers.map(record)))?;
        Ok(())
    }

    /// Checks with another program than `verify` that both clusters have the same records.
    fn check_same(&self, stream: &str) -> anyhow::Result<()> {
        let line = format!("read --stream {stream} --json");
        let (there, here) = (self.there(&line)?, self.here(&line, 0, "")?);
        let first = there.lines().zip(here.lines()).find(|(there, here)| there != here);
        ensure!(there == here, "{stream} differs: {first:?}");
        Ok(())
    }
}

#[test]
fn topics_move_to_another_cluster_while_the_importer_and_both_leaders_are_killed() {
    on_three("topics_move_to_another_cluster", 12, |target, run| {
        let mut pair = Pair::start(target, 3)?;
        pair.there("stream create shop-orders --partitions 2 --retention-age 3d")?;
        pair.there("stream create shop-prices --compact")?;
        pair.append("shop-orders", 0..500, 1)?;
        pair.there("trim --stream shop-orders:0 --before 101")?;
        pair.append("shop-prices", 0..500, 1)?;
        pair.there("stream compact shop-prices")?;
        pair.import("plan shop-*", 0, "Nothing stands in the way")?;
        pair.here("streams shop-orders", 1, "no such stream")?;

        let (line, mut next) = (pair.line("copy --follow shop-*"), 500);
        run.variants(3);
        while run.again() {
            let mut command = Command::new(TERCET);
            let mut importer = command.args(line.split(' ')).stderr(Stdio::null()).spawn()?;
            let result = (0..3).try_for_each(|step| {
                for stream in ["shop-orders", "shop-orders:1", "shop-prices"] {
                    pair.append(stream, next..next + 100, 1000)?;
                }
                next += 100;
                if step == 1 && run.begun % 3 > 0 {
                    let cluster = if run.begun % 3 == 1 { &mut *target } else { &mut pair.source };
                    let leader = cluster.await_leader()?;
                    cluster.kill(leader)?;
                    cluster.start(leader)?;
                }
                // The last records are still in flight when the importer is killed.
                let end =
                    |cluster: &Cluster| cluster.run(cluster.client().stream("shop-prices").info());
                eventually(|| {
                    ensure!(step == 2 || end(target)?.next_seq == end(&pair.source)?.next_seq);
                    Ok(())
                })
            });
            importer.kill()?;
            importer.wait()?;
            result?;
        }

        let mut follower = Running::start(&format!("{TERCET} {}", line.replace('*', "\\*")))?;
        pair.there("stream set shop-orders --partitions 3")?;
        pair.append("shop-orders:2", 0..10, 1)?;
        pair.there("trim --stream shop-orders:1 --before 151")?;
        pair.there("group reset billing --topic shop-orders --partition 1 --offset 170")?;
        pair.here("submit --stream shop-orders early", 1, "is being imported")?;
        pair.import("verify shop-*", 0, "equal on both clusters")?;
        pair.import(
            "finish shop-* --still-for 0s",
            0,
            "opened 2 topics with the offsets of 1 group",
        )?;
        follower.expect("the import is finished")?;
        ensure!(follower.end()? == Some(0));

        for stream in ["shop-orders:0", "shop-orders:1", "shop-orders:2"] {
            pair.check_same(stream)?;
        }
        pair.there("stream compact shop-prices")?;
        pair.here("stream compact shop-prices", 0, "")?;
        soon(|| pair.check_same("shop-prices"))?;
        pair.here("topics shop-orders", 0, "3d")?;
        let info = target.run(target.client().stream("shop-orders:1").info())?;
        ensure!((info.first_seq, info.position("billing")) == (151, Some(171)), "{info:?}");
        pair.here(&format!("submit --stream shop-orders:1 --expect {} late", next - 499), 0, "")?;
        pair.import("finish shop-*", 0, "finished already")?;
        pair.import("verify shop-*", 0, "equal on both clusters")?;
        pair.append("shop-orders:2", 10..11, 1)?;
        pair.import(
            "verify shop-*",
            1,
            "partition 2 of shop-orders was finished at offset 10, and has grown to 11",
        )?;
        Ok(())
    });
}

#[test]
fn what_would_be_lost_stops_an_import_and_names_the_remedy() {
    on_nodes("what_would_be_lost_stops_an_import", (1, 0), &[], |target, _| {
        let (pair, file) = (Pair::start(target, 1)?, target.dir().join("small.toml"));
        std::fs::write(&file, "[limits]\nvalue = '10KiB'\n")?;
        let arguments = vec![format!("--config={}", file.display())];
        target.stop(1)?;
        target.start_with(1, &StartOptions { arguments, ..StartOptions::default() })?;
        target.await_healed()?;
        pair.import("copy typo", 1, "the source has no topic typo")?;
        pair.import("copy default", 1, "cannot be imported")?;
        pair.there("submit --stream taken 1")?;
        pair.here("submit --stream taken 2", 0, "")?;
        pair.import("plan taken", 1, "it exists here")?;
        pair.import("plan *", 1, "the topic default is left out")?;

        says(&format!("import copy taken {} {}", pair.from, pair.there), 1, "this cluster itself")?;

        for topic in ["race-1", "race-2", "race-3"] {
            pair.append(topic, 0..10, 1)?;
            let mut other =
                Running::start(&format!("{TERCET} {}", pair.line(&format!("copy {topic}"))))?;
            pair.import(&format!("copy {topic}"), 0, "nothing is left")?;
            ensure!(other.end()? == Some(0));
            pair.check_same(topic)?;
        }
        pair.here("trim --stream race-1 --before 5", 0, "")?;
        for step in ["plan", "verify", "finish --still-for 0s"] {
            pair.import(&format!("{step} race-1"), 1, "was trimmed here before offset 4")?;
        }
        pair.import("finish race-1 --still-for 0s --accept trims", 0, "opened 1 topic")?;

        pair.there("stream create large --partitions 2")?;
        pair.append("large", 1..4, 1)?;
        pair.append("large:1", 1..4, 1)?;
        pair.import("copy large --set retention.ms=soon", 1, "--set \"retention.ms\"")?;
        pair.import("copy large", 0, "nothing is left")?;
        pair.append("large", 4..5, 20_000)?;
        pair.append("large:1", 4..5, 1)?;
        for step in ["plan large", "copy large", "verify large", "finish large --still-for 0s"] {
            pair.import(step, 1, "partition 0 of large stops at offset 3: the record has 200")?;
        }
        pair.check_same("large:1")?;
        pair.there("stream delete large")?;
        pair.there("submit --stream large 1")?;
        pair.import("copy large", 1, "it is the copy of another topic")?;

        // A partition that stops in its first copy also reports the record that is then given up.
        pair.append("early", 0..3, 1)?;
        pair.there("trim --stream early --keep 0")?;
        pair.append("early", 3..4, 20_000)?;
        pair.import("copy early", 1, "stops at offset 3")?;
        pair.there("trim --stream early --keep 0")?;
        pair.import("copy early --json", 0, r#""missed":1,"#)?;

        pair.there("stream create a --retention-size 100KiB")?;
        pair.append("a", 0..10, 1)?;
        pair.import("copy a", 0, "nothing is left")?;
        pair.append("a", 10..20, 1)?;
        pair.there("trim --stream a --before 16")?;
        let said = pair.import(
            "copy a --json",
            0,
            "the source has deleted the offsets 10 to 14 before they were copied",
        )?;
        ensure!(said.contains(r#""missed":5"#), "{said}");
        pair.check_same("a")?;
        pair.there("group reset g end --topic a")?;
        pair.there("group reset g end --topic taken")?;
        pair.here("group reset g first --topic a", 0, "")?;
        let finish = |more: &str, code, text| {
            pair.import(&format!("finish a --still-for 0s{more}"), code, text)
        };
        finish("", 1, "the group g also has offsets in taken")?;
        finish(" --accept partial-groups", 1, "has the offset 15 here, and 20 on the source")?;
        finish(" --skip-group g --set retention.bytes=400", 1, "its retention.bytes would delete")?;
        pair.check_same("a")?;
        finish(" --accept partial-groups,replaced-offsets", 0, "opened 1 topic")?;
        ensure!(target.run(target.client().stream("a").info())?.position("g") == Some(21));

        pair.there("stream create keys --compact --tombstone-retention 1d")?;
        pair.append("keys", 0..10, 1)?;
        pair.import("copy keys", 0, "nothing is left")?;
        // None of the last five is a tombstone, which the source could remove at any moment.
        pair.append("keys", 10..34, 1)?;
        pair.there("stream compact keys")?;
        // A longer retention brings no tombstone back.
        for retention in ["1ms", "1d"] {
            pair.there(&format!("stream set keys --tombstone-retention {retention}"))?;
            pair.import("plan keys", 0, "has lagged for longer than the source kept tombstones")?;
            pair.import("copy keys", 1, "may keep a deleted key")?;
        }
        pair.import("copy keys --accept missed-tombstones", 0, "nothing is left")?;
        pair.import(
            "verify keys",
            0,
            "compacted on the source since they were copied: 10 records",
        )?;
        Ok(())
    });
}

#[test]
fn a_second_finish_sees_what_has_moved_in_the_topics_of_the_first() {
    on_nodes("a_second_finish_sees_what_has_moved", (1, 0), &[], |target, _| {
        let pair = Pair::start(target, 1)?;
        let commit = |group: &str, offset: u64| {
            format!("group reset {group} --topic t1 --partition 0 --offset {offset}")
        };
        pair.append("t1", 0..10, 1)?;
        pair.append("t2", 0..10, 1)?;
        pair.there(&commit("g", 5))?;
        pair.import("finish t1 --still-for 0s", 0, "with the offsets of 1 group")?;

        pair.there(&commit("g", 6))?;
        pair.there(&commit("new", 0))?;
        for step in ["plan t*", "finish t* --still-for 0s", "finish t1"] {
            let said =
                pair.import(step, 1, "the group g is behind the source in partition 0 of t1")?;
            ensure!(said.contains("the group new is behind"), "{said}");
        }
        pair.here(&commit("g", 6), 0, "")?;
        pair.import("finish t1 --skip-group n*", 0, "finished already")?;

        pair.append("t1", 10..11, 1)?;
        for step in ["plan t*", "copy t*", "finish t* --still-for 0s", "finish t1"] {
            let said = pair.import(step, 1, "t1 was finished at offset 10, and has grown to 11")?;
            ensure!(!said.contains("0 offsets left"), "{said}");
        }
        pair.here("submit --stream t2 early", 1, "is being imported")?;
        pair.here("stream delete t1", 0, "")?;
        pair.import("finish t* --still-for 0s", 0, "opened 2 topics with the offsets of 2 groups")?;
        pair.check_same("t1")
    });
}

#[test]
fn a_source_that_has_lost_copied_records_stops_the_import() {
    on_nodes("a_source_that_has_lost_copied_records", (1, 0), &[], |target, _| {
        let mut pair = Pair::start(target, 1)?;
        let old = pair.source.data(1).with_extension("old");
        pair.append("t", 0..10, 1)?;
        pair.source.stop(1)?;
        copy_files(&pair.source.data(1), &old)?;
        pair.source.start(1)?;
        pair.append("t", 10..20, 1)?;
        pair.import("copy t", 0, "nothing is left")?;

        // An old directory loses the end of the log, as an unclean election does in Kafka.
        pair.source.stop(1)?;
        pair.source.wipe(1)?;
        std::fs::rename(&old, pair.source.data(1))?;
        pair.source.start(1)?;
        // First the source is shorter than the copy, and then it has other records at those offsets.
        for numbers in [100..101, 101..120] {
            pair.append("t", numbers, 1)?;
            for step in ["plan t", "copy t", "finish t --still-for 0s"] {
                pair.import(step, 1, "the source has lost records that were copied")?;
            }
            pair.import("verify t", 1, "differs at offset 10")?;
        }
        ensure!(target.run(target.client().stream("t").info())?.next_seq == 21);
        Ok(())
    });
}

#[test]
fn a_busy_producer_is_not_taken_for_an_open_transaction() {
    on_nodes("a_busy_producer_is_not_taken", (1, 0), &[], |target, _| {
        let pair = Pair::start(target, 1)?;
        pair.append("t", 0..1, 1)?;
        std::thread::scope(|scope| {
            let plans = scope.spawn(|| {
                (0..10).try_for_each(|_| {
                    let said = pair.import("plan t", 0, "Nothing stands in the way")?;
                    ensure!(!said.contains("transaction"), "{said}");
                    Ok(())
                })
            });
            while !plans.is_finished() {
                pair.append("t", 0..1, 1)?;
            }
            plans.join().expect("it does not panic")
        })
    });
}

/// Returns a batch with one record at each of these offsets, which covers those from `first` to before `next`.
fn batch(first: u64, offsets: &[u64], next: u64, time_ms: i64) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut writer = BatchWriter::begin(&mut bytes, first + 1);
    for offset in offsets {
        let value = offset.to_string();
        writer.push(
            &mut bytes,
            (offset + 1, time_ms),
            [None, Some(value.as_bytes())],
            std::iter::empty(),
        );
    }
    writer.end(&mut bytes, next + 1, 0);
    bytes
}

#[test]
#[ignore = "run by cargo xtask test"]
fn every_reader_crosses_the_gaps_of_an_import() {
    let name = "every_reader_crosses_the_gaps_of_an_import";
    on_nodes(name, (1, 0), &[], |cluster, _| {
        let kafka = Target::start(cluster)?;
        let (client, topic, wide) = (cluster.client(), "t".to_owned(), 1 << 38);
        let prepare = v1::PrepareImportRequest {
            topic,
            source: "s".into(),
            partitions: 1,
            ..Default::default()
        };
        let stream_id = cluster.run(client.prepare_import(prepare))?.partitions[0].stream_id;
        let batches = [
            batch(2, &[3, 4], 6, 1000),
            batch(9, &[9], 10, -1),
            batch(wide, &[wide], wide + 1, 3000),
        ];
        let batches = Bytes::from(batches.concat());
        let part = v1::ImportPart {
            stream: "t".into(),
            stream_id,
            batches,
            next_offset: wide + 5,
            ..Default::default()
        };
        let mut request = v1::ImportBatchesRequest { parts: vec![part], zero_missing_times: false };
        let stopped = cluster.run(client.import_batches(&request))?.remove(0);
        ensure!((stopped.next_offset, stopped.refused_offset) == (6, 9), "{stopped:?}");
        // The first repetition only learns the end, and each further one takes a part of the wide gap.
        request.zero_missing_times = true;
        for _ in 0..5 {
            request.parts[0].offset = cluster.run(client.import_batches(&request))?[0].next_offset;
        }
        ensure!(request.parts[0].offset == wide + 5);

        let (node, all) = (format!("--node={}", cluster.address(1)), format!("3\n4\n9\n{wide}\n"));
        let values = |line: &str| -> anyhow::Result<String> {
            let said = says(&format!("{line} --stream t --json {node}"), 0, "")?;
            let value = |line: &str| {
                let record: serde_json::Value = serde_json::from_str(line)?;
                Ok(format!("{}\n", record["value"].as_str().context("it is text")?))
            };
            said.lines().map(value).collect()
        };
        ensure!(values("read")? == all);
        ensure!(values("read --last 3")? == all[2..]);
        ensure!(values("read --from 7")? == all[4..]);
        if has_clients(name) {
            let read = "[int(it.value) for it in CLIENT.consume('t', 'CLIENT', 4)]";
            for client in ["confluent", "kcat"] {
                kafka.call(&format!(
                    "assert {} == [3, 4, 9, {wide}]",
                    read.replace("CLIENT", client)
                ))?;
            }
            kafka.refuses(
                "confluent.produce('t', [Record(0, None, b'v', [])])",
                "POLICY_VIOLATION",
            )?;
        }
        let finish =
            v1::FinishImportRequest { topic: "t".into(), stream_id, next_offsets: vec![wide + 5] };
        cluster.run(client.finish_import(finish))?;
        says(&format!("queue create q --topic t {node}"), 0, "")?;
        says(&format!("queue work q --results done --until-empty {node} -- cat"), 0, "")?;
        ensure!(cluster.run(client.stream("done").info())?.record_count() == 4);
        says(&format!("trim --stream t --keep 2 {node}"), 0, "")?;
        says(&format!("submit --stream t --expect {} new {node}", wide + 6), 0, "")?;
        ensure!(values("read")? == format!("9\n{wide}\nnew\n"));
        Ok(())
    });
}
