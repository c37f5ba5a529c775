//! `tercet import` from brokers that disagree, fail, or have stored what Tercet's own producers could not.

use std::ops::Range;

use anyhow::ensure;
use tercet_import::source::Code;
use tercet_streams::format::kafka::{BatchHead, BatchWriter};
use tercet_testkit::Cluster;

use crate::support::mock_kafka::{Fault, MockKafka, Offset, Topic};
use crate::support::operator::{at, on_nodes, says};

const UNCOMPRESSED: i16 = 0;
const ZSTD: i16 = 4;
const FINISH: &str = "finish --still-for 0s";

/// An import from two brokers into one node. Only broker 1 is a bootstrap server.
struct Scene<'a> {
    kafka: MockKafka,
    target: &'a Cluster,
    from: String,
}

impl Scene<'_> {
    fn import(&self, line: &str, code: i32, text: &str) -> anyhow::Result<String> {
        self.here(&format!("import {line} {}", self.from), code, text)
    }

    fn here(&self, line: &str, code: i32, text: &str) -> anyhow::Result<String> {
        says(&format!("{line} {}", at(self.target, &[1])), code, text)
    }

    /// Gives both brokers the same topic.
    fn put(&self, name: &'static str, topic: Topic) {
        self.kafka.put(1, name, topic.clone());
        self.kafka.put(2, name, topic);
    }

    /// Lets broker 2 lead a topic with more records, without the knowledge of broker 1.
    fn depose(&self, name: &'static str) {
        self.kafka.put(1, name, Topic::of(vec![small(0..10)]));
        let longer = Topic::of(vec![small(0..10), small(10..30)]);
        self.kafka.put(2, name, Topic { leader: 2, epoch: 1, ..longer });
        self.kafka.change(2, |view| view.listed = vec![2]);
    }

    fn commit(&self, broker: usize, group: &'static str, offset: i64, metadata: &str) {
        let stored = Offset { topic: "t", offset, metadata: metadata.to_owned() };
        self.kafka.change(broker, |view| view.groups.insert(group, stored));
    }

    fn end(&self, topic: &str) -> anyhow::Result<u64> {
        Ok(self.target.run(self.target.client().stream(topic).info())?.next_seq - 1)
    }
}

fn on_scene(name: &str, body: impl FnOnce(&Scene<'_>) -> anyhow::Result<()>) {
    on_nodes(name, (1, 0), &[], |target, _| {
        target.start_all()?;
        target.await_healed()?;
        let kafka = MockKafka::start(2)?;
        let file = target.dir().join("kafka.properties");
        std::fs::write(&file, format!("bootstrap.servers={}\n", kafka.address(1)))?;
        body(&Scene { kafka, target, from: format!("--from={}", file.display()) })
    });
}

/// Returns a batch whose records have their offsets as keys, values of this size, and the header `name`.
fn batch(offsets: Range<u64>, value_bytes: usize, codec: i16) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut writer = BatchWriter::begin(&mut bytes, offsets.start + 1);
    let value = vec![b'v'; value_bytes];
    for offset in offsets.clone() {
        let key = offset.to_string();
        let content = [Some(key.as_bytes()), Some(&value[..])];
        writer.push(&mut bytes, (offset + 1, 1000), content, [("name", None)].into_iter());
    }
    writer.end(&mut bytes, offsets.end + 1, codec);
    bytes
}

fn small(offsets: Range<u64>) -> Vec<u8> {
    batch(offsets, 1, UNCOMPRESSED)
}

#[test]
fn a_deposed_broker_decides_neither_the_end_nor_the_offsets_of_a_group() {
    on_scene("a_deposed_broker_decides_neither", |scene| {
        scene.depose("t");
        scene.commit(1, "g", 5, "");
        scene.commit(2, "g", 25, "");
        // Only broker 2 knows this one.
        scene.kafka.put(2, "t2", Topic { leader: 2, ..Topic::of(vec![small(0..3)]) });
        scene.import(&format!("{FINISH} t*"), 0, "opened")?;
        let info = scene.target.run(scene.target.client().stream("t").info())?;
        ensure!((info.next_seq, info.position("g")) == (31, Some(26)), "{info:?}");
        ensure!(scene.end("t2")? == 3);
        scene.import("verify t", 0, "equal on both clusters: 30 records")?;
        Ok(())
    });
}

#[test]
fn a_deposed_broker_does_not_make_a_complete_copy_a_loss() {
    on_scene("a_deposed_broker_does_not_make", |scene| {
        scene.put("t", Topic::of(vec![small(0..10), small(10..30)]));
        scene.import("copy t", 0, "nothing is left")?;
        scene.depose("t");
        scene.import("plan t", 0, "Nothing stands in the way")?;
        scene.import("copy t", 0, "nothing is left")?;
        Ok(())
    });
}

#[test]
fn no_step_ends_on_the_word_of_one_broker_while_another_is_silent() {
    on_scene("no_step_ends_on_the_word_of_one_broker", |scene| {
        scene.put("t", Topic::of(vec![small(0..10)]));
        scene.import("copy t", 0, "nothing is left")?;
        scene.depose("t");
        scene.kafka.change(2, |view| view.is_cut_off = true);
        let silent = format!("the broker {}", scene.kafka.address(2));
        for step in ["verify", "copy", "plan", FINISH] {
            scene.import(&format!("{step} t --timeout 200ms"), 3, &silent)?;
        }
        scene.here("submit --stream t early", 1, "is being imported")?;
        Ok(())
    });
}

#[test]
fn a_broker_that_lists_only_itself_does_not_speak_for_a_silent_bootstrap_server() {
    on_scene("a_broker_that_lists_only_itself", |scene| {
        scene.depose("t");
        scene.kafka.change(1, |view| view.listed = vec![1]);
        scene.kafka.change(2, |view| view.is_cut_off = true);
        let servers = [1, 2].map(|broker| scene.kafka.address(broker).to_string()).join(",");
        let file = scene.target.dir().join("kafka.properties");
        std::fs::write(file, format!("bootstrap.servers={servers}\n"))?;
        scene.import(
            &format!("{FINISH} t --timeout 200ms"),
            3,
            "take it out of bootstrap.servers",
        )?;
        scene.kafka.change(2, |view| view.is_cut_off = false);
        scene.import(&format!("{FINISH} t"), 0, "opened")?;
        ensure!(scene.end("t")? == 30);
        Ok(())
    });
}

#[test]
fn a_large_batch_is_cut_between_its_records() {
    on_scene("a_large_batch_is_cut_between_its_records", |scene| {
        // The first is too large without its compression, and the second for any request.
        let packed = batch(10..110, 100_000, ZSTD);
        let wide = batch(110..340, 100_000, UNCOMPRESSED);
        scene.put("t", Topic::of(vec![small(0..10), packed.clone(), wide, small(340..350)]));
        scene.import("copy t", 0, "nothing is left")?;
        scene.import("verify t", 0, "equal on both clusters: 350 records")?;
        scene.put("first", Topic::of(vec![packed]));
        scene.import("plan first", 0, "Nothing stands in the way")?;
        Ok(())
    });
}

#[test]
fn an_enormous_batch_stops_only_its_own_partition() {
    on_scene("an_enormous_batch_stops_only_its_own", |scene| {
        let topic = Topic::of(vec![small(0..20)]);
        scene.put("a", topic.clone());
        scene.put("b", Topic { fault: Some(Fault::Enormous), ..topic.clone() });
        scene.put("c", topic);
        for step in ["plan", "copy"] {
            let stop = "partition 0 of b stops at offset 0: the batch has about 1";
            scene.import(&format!("{step} a b c"), 1, stop)?;
        }
        ensure!((scene.end("a")?, scene.end("c")?) == (20, 20));
        Ok(())
    });
}

#[test]
fn a_gap_at_the_end_of_a_compacted_partition_is_named_and_can_be_accepted() {
    on_scene("a_gap_at_the_end_of_a_compacted_partition", |scene| {
        scene.put("t", Topic { end: 12, is_compacted: true, ..Topic::of(vec![small(0..10)]) });
        for step in ["plan", "copy", "plan", FINISH] {
            scene.import(&format!("{step} t --timeout 5s"), 1, "--accept end-gaps")?;
        }
        scene.import("plan t --accept end-gaps", 0, "Nothing stands in the way")?;
        let gap = "the offsets 10 to 11 count as a gap";
        scene.import(&format!("{FINISH} t --accept end-gaps"), 0, gap)?;
        ensure!(scene.end("t")? == 12);
        scene.import("verify t", 0, "equal on both clusters: 10 records")?;
        Ok(())
    });
}

#[test]
fn records_that_do_not_come_are_no_gap() {
    on_scene("records_that_do_not_come_are_no_gap", |scene| {
        let topic = Topic::of(vec![small(0..10), small(10..20)]);
        let fault = Some(Fault::Tiered(i32::MAX));
        scene.put("stuck", Topic { fault, is_compacted: true, ..topic.clone() });
        scene.put("uncompacted", Topic { end: 22, ..topic });
        let options = "--accept end-gaps --timeout 200ms";
        for line in ["plan stuck", "finish stuck", "finish uncompacted"] {
            scene.import(&format!("{line} {options}"), 3, "the source sends nothing")?;
        }
        ensure!((scene.end("stuck")?, scene.end("uncompacted")?) == (0, 20));
        Ok(())
    });
}

#[test]
fn a_failed_read_from_tiered_storage_is_repeated() {
    on_scene("a_failed_read_from_tiered_storage", |scene| {
        let fault = Some(Fault::Refuses(Code::UNKNOWN_SERVER_ERROR, 1));
        for (step, text) in
            [("plan", "Nothing stands"), ("copy", "nothing is left"), ("verify", "10 records")]
        {
            scene.put("t", Topic { fault, ..Topic::of(vec![small(0..10)]) });
            scene.import(&format!("{step} t"), 0, text)?;
        }
        Ok(())
    });
}

#[test]
fn a_slow_read_from_tiered_storage_gets_its_time() {
    on_scene("a_slow_read_from_tiered_storage", |scene| {
        let fault = Some(Fault::Tiered(3000));
        scene.put("t", Topic { fault, ..Topic::of(vec![small(0..10), small(10..20)]) });
        scene.import("copy t --timeout 5s", 0, "nothing is left")?;
        scene.import("verify t --timeout 5s", 0, "equal on both clusters: 20 records")?;
        Ok(())
    });
}

#[test]
fn a_header_name_that_is_not_utf_8_is_named_and_can_be_replaced() {
    on_scene("a_header_name_that_is_not_utf_8", |scene| {
        let mut foreign = small(10..12);
        // The last record ends with "name" and the length of a null.
        let at = foreign.len() - 2;
        foreign[at] = 0xff;
        BatchHead::of(&foreign).expect("it is a batch").seal(&mut foreign);
        scene.put("t", Topic::of(vec![small(0..10), foreign]));
        for step in ["copy", "plan"] {
            let stop = "stops at offset 11: the name of a header is not UTF-8";
            scene.import(&format!("{step} t"), 1, stop)?;
        }
        scene.import("plan t --accept header-names", 0, "Nothing stands in the way")?;
        scene.import("copy t --accept header-names", 0, "nothing is left")?;
        scene.here("read --stream t --last 1 --json", 0, "nam\u{fffd}")?;
        scene.import("verify t", 0, "equal on both clusters: 12 records")?;
        Ok(())
    });
}

#[test]
fn a_copy_counts_the_bytes_before_a_stop() {
    on_scene("a_copy_counts_the_bytes_before_a_stop", |scene| {
        let stored = small(0..10);
        let bytes = format!(r#""bytes":{},"#, stored.len());
        scene.put("t", Topic::of(vec![stored, batch(10..11, 8_400_000, ZSTD)]));
        let said = scene.import("copy t --json", 1, "stops at offset 10: the record has")?;
        ensure!(said.contains(&bytes), "{said}");
        Ok(())
    });
}

#[test]
fn a_plan_names_each_group_that_would_stop_the_finish() {
    on_scene("a_plan_names_each_group", |scene| {
        scene.put("t", Topic::of(vec![small(0..10)]));
        scene.import("copy t", 0, "nothing is left")?;
        scene.commit(1, "long", 5, &"é".repeat(4000));
        scene.commit(1, "moved", 5, "");
        scene.here("group reset moved end --topic t", 0, "")?;
        scene.commit(1, "queued", 5, "");
        scene.here("queue create queued --topic other", 0, "")?;
        for step in ["plan", FINISH] {
            let said = scene.import(&format!("{step} t"), 1, "has 8000 bytes of metadata")?;
            ensure!(said.contains("moved has the offset 10 here, and 5 on the source"), "{said}");
            ensure!(said.contains("group queued on Tercet: a queue has this name"), "{said}");
        }
        let remedies = "--skip-group long --skip-group queued --accept replaced-offsets";
        scene.import(&format!("plan t {remedies}"), 0, "Nothing stands in the way")?;
        scene.import(&format!("{FINISH} t {remedies}"), 0, "the offsets of 1 group")?;
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_plan_says_that_the_offsets_would_not_fit() {
    on_scene("a_plan_says_that_the_offsets_would_not_fit", |scene| {
        scene.put("t", Topic::of(vec![small(0..10)]));
        for number in 0..1300 {
            scene.commit(1, format!("g{number}").leak(), 5, &"m".repeat(4096));
        }
        scene.import("plan t", 1, "in the table of offsets")?;
        scene.import("plan t --skip-group g1*", 0, "Nothing stands in the way")?;
        Ok(())
    });
}

#[test]
fn a_plan_names_each_topic_that_would_stop_a_later_step() {
    on_scene("a_plan_names_each_topic", |scene| {
        let fault = Some(Fault::Refuses(Code::TOPIC_AUTHORIZATION_FAILED, u32::MAX));
        scene.put("unreadable", Topic { fault, ..Topic::of(Vec::new()) });
        scene.import("plan unreadable", 1, "allow this user Read")?;
        scene.put("far", Topic { end: 1 << 48, ..Topic::of(vec![small(0..10)]) });
        scene.import("plan far", 1, "takes only offsets below")?;
        scene.put("t", Topic::of(vec![small(0..10)]));
        scene.import("copy t", 0, "nothing is left")?;
        scene.import("plan t --set retention.bytes=100", 1, "its retention.bytes would delete")?;
        Ok(())
    });
}

#[test]
fn a_plan_mentions_the_schemas_until_they_are_imported() {
    on_scene("a_plan_mentions_the_schemas", |scene| {
        let mentions = |topics: &str| {
            let said = scene.import(&format!("plan {topics}"), 0, "Nothing stands in the way")?;
            anyhow::Ok(said.contains("the topic _schemas is left out"))
        };
        scene.put("t", Topic::of(vec![small(0..10)]));
        ensure!(!mentions("t")?);
        scene.put("_schemas", Topic::of(vec![small(0..1)]));
        ensure!(mentions("t")? && !mentions("t _schemas")?);
        scene.import("copy _schemas", 0, "nothing is left")?;
        ensure!(!mentions("t")?);
        Ok(())
    });
}
