//! A topic's name means the whole topic, and `NAME:0` its first partition. The keys belong to these of four:
//!
//! | | `k1` | `k2` | `k3` | `coffee` | `tea` | `milk` |
//! | --- | --- | --- | --- | --- | --- | --- |
//! | by Tercet's hash | 1 | 1 | 0 | 0 | 2 | 3 |
//! | by librdkafka's | 1 | 3 | 1 | 3 | 2 | 2 |

use anyhow::ensure;
use tercet_client::v1::{NewRecord, Trim};
use tercet_client::{Reason, Replicated, Start, StreamSettings};

use super::foreign::{appended, expect, expect_of};
use super::streams_rust::{refused, with_client};
use crate::{has, not_run, on_three};

const NAME_ONE: &str = "[..]4 partitions[..]from orders:0 to orders:3[..]";

#[test]
#[ignore = "run by cargo xtask test"]
fn a_bare_name_is_the_whole_topic_on_the_command_line() {
    on_three("a_bare_name_is_the_whole_topic_on_the_command_line", 1, |cluster, _| {
        let refused = format!("error: {NAME_ONE}\n[...][exit 1]");
        let lines = r#"printf '{"key":"%s","value":"%s"}\n' k1 d milk e k3 f k2 g"#;
        let places =
            "tercet read --stream orders --json | jq -r '.value + (.partition | tostring)'";
        let cases = [
            ("tercet stream create orders --partitions 4", "[...]"),
            ("tercet submit --stream orders --record-key k1 a", &appended("1 of orders:1")),
            ("tercet submit --stream orders b", &appended(1)),
            ("tercet submit --stream orders:0 --record-key k1 c", &appended(2)),
            (
                &format!("{lines} | tercet submit --stream orders --from-json"),
                "ok: 4 values, in 3 partitions\n",
            ),
            (&format!("{places} | sort | xargs"), "a1 b0 c0 d1 e3 f0 g1\n"),
            ("tercet read --stream orders:0", "b\nc\nf\n"),
            ("tercet read --stream orders --consumer all | wc -l", "7\n"),
            ("tercet read --stream orders --consumer all", ""),
            ("tercet read --stream orders:0 --consumer first --limit 2", "b\nc\n"),
            ("tercet read --stream orders:0 --consumer first", "f\n"),
            (
                "tercet streams orders | tr -s ' '",
                "topic [..]\norders 4 7 [...]\n0 orders:0 3 [...]",
            ),
            ("tercet streams | cut -d ' ' -f 1", "stream\ndefault\norders:0\norders:1\n[...]"),
            ("tercet submit --stream orders --expect 4 x", &refused),
            ("tercet trim --stream orders --keep 1", &refused),
            ("tercet trim --stream orders --before 2", &refused),
            ("tercet consumer set all first --stream orders", &refused),
            (
                "tercet consumer set all 2 --stream orders:0",
                "all goes on with record 2 of orders:0\n",
            ),
            ("tercet stream delete orders:0", "error: [..]it is a partition[..]\n[exit 1]"),
            ("tercet trim --stream orders:0 --keep 1", "orders:0 begins with record 3\n"),
            ("tercet trim --stream orders --keep 0", "all 4 partitions of orders are trimmed\n"),
            ("tercet read orders", ""),
        ];
        expect_of(cluster, &cases)
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_bare_name_is_the_whole_topic_over_http_at_each_node() {
    on_three("a_bare_name_is_the_whole_topic_over_http_at_each_node", 1, |cluster, _| {
        expect_of(cluster, &[])?;
        let refused = format!("{{{NAME_ONE}}}");
        let append = "curl -sS -d a -H \"Idempotency-Key: $N\" \"$N/v1/streams/orders/records?record_key=milk\"";
        let answer = format!("{append} | jq -c '[.stream, .first_seq, .duplicate]'");
        let cases = [
            ("curl -sS -X PUT \"$N/v1/streams/orders?partitions=4\"", "{[..]}"),
            (&*answer, "[\"orders:3\",1,false]\n"),
            ("curl -sS $N/v1/streams/orders/records", &refused),
            ("curl -sS $N/v1/streams/orders", &refused),
            ("curl -sS -X PUT \"$N/v1/streams/orders/consumers/c?next_seq=1\"", &refused),
            ("curl -sS -X PUT \"$N/v1/streams/orders:0/consumers/c?next_seq=1\"", "{[..]}"),
            ("curl -sS -X PUT \"$N/v1/streams/orders:3/consumers/c?next_seq=1\"", "{[..]}"),
            ("curl -sS $N/v1/streams/orders/consumers/c", &refused),
            ("curl -sS -X DELETE $N/v1/streams/orders/consumers/c", "{\"stream_id\":[..]}"),
            ("curl -sS $N/v1/topics/orders | jq -c '[.partitions[].consumers[]]'", "[]\n"),
            (
                "id=$(curl -sS $N/v1/streams/orders:0 | jq .id); \
                 curl -sS -d b \"$N/v1/streams/orders/records?record_key=milk&stream_id=$id\" | jq .stream; \
                 curl -sS \"$N/v1/streams/orders/records?stream_id=$id\" | jq -r '.records[].value'",
                "null\nb\n",
            ),
            // The key has another partition now, but a retry gets the first answer.
            ("tercet stream set orders --partitions 7", "[...]"),
            (&answer, "[\"orders:3\",1,true]\n"),
            ("tercet stream delete orders", "[...]"),
        ];
        cluster.addresses().into_iter().try_for_each(|node| expect(cluster.dir(), &[node], &cases))
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_bare_name_is_the_whole_topic_in_rust() {
    on_three("a_bare_name_is_the_whole_topic_in_rust", 1, |cluster, _| {
        expect_of(cluster, &[])?;
        let orders = cluster.client().stream("orders");
        let record = |key| NewRecord::new("value").with_key(key);
        cluster.run(async {
            let mut settings = StreamSettings::default();
            settings.partitions = Some(4);
            orders.create_with(settings).await?;
            let done = orders.append([record("k1"), record("k2")]).await?;
            ensure!(done.response.stream() == "orders:1", "{done:?}");
            orders.append([record("k3")]).await?;

            let refusals = [
                orders.append([record("k1"), record("k3")]).await.err(),
                orders.read(Start::First).await.err(),
                orders.consumer("billing").await.err(),
                orders.info().await.err(),
                orders.trim(Trim::Keep(1)).await.err(),
            ];
            let reasons = refusals.map(|error| error.map(|error| error.reason));
            ensure!(reasons == [Some(Reason::Partitioned); 5], "{reasons:?}");

            let mut billing = orders.partition(0).consumer("billing").await?;
            ensure!(billing.next_page().await?.len() == 1);
            ensure!(billing.commit().await?);
            orders.trim(Trim::Keep(0)).await?;
            ensure!(
                orders.partitions().await?.iter().all(|partition| partition.record_count() == 0)
            );
            Ok(())
        })
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_running_reader_of_a_topic_fails_when_it_gets_partitions() {
    with_client("a_running_reader_of_a_topic_fails_when_it_gets_partitions", async |client| {
        let orders = client.stream("orders");
        orders.append(["a"]).await?;
        let mut whole = orders.follow(Start::End).await?;
        let mut first = orders.partition(0).follow(Start::End).await?;
        let mut billing = orders.consumer("billing").await?;
        billing.next_page().await?;
        billing.commit().await?;
        let count = Replicated::of_stream(orders.clone(), 0, |count, _| *count += 1);
        ensure!(count.read(|count| *count).await? == 1);

        let mut settings = StreamSettings::default();
        settings.partitions = Some(2);
        orders.configure_with(settings).await?;
        refused(count.read(|count| *count).await, Reason::Partitioned)?;
        refused(whole.next().await, Reason::Partitioned)?;
        refused(whole.next().await, Reason::Partitioned)?;
        refused(billing.next_page().await, Reason::Partitioned)?;
        orders.append(["b"]).await?;
        ensure!(first.next().await?.is_some_and(|record| record.seq == 2));
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_tombstone_deletes_its_key_wherever_that_is() {
    let name = "a_tombstone_deletes_its_key_wherever_that_is";
    if !has("kcat") {
        return not_run(name, "it needs the command kcat");
    }
    on_three(name, 1, |cluster, _| {
        let kcat = format!("kcat -b {}", cluster.enable_kafka()?.join(","));
        expect_of(cluster, &[])?;
        let delete = |key| {
            format!(
                "tercet submit --stream prices --tombstone --record-key {key} --key \"{key}$N\""
            )
        };
        let records = format!("{kcat} -C -t prices -eqZ -f '%p:%k=%s\\n' | sort | xargs");
        let set_and_delete = r#"curl -sSf $N/v1/append --json '{"appends":[
            {"stream":"prices:2","records":[{"key":"k3","value":"5"}]},
            {"stream":"prices","records":[{"key":"k3","value":null}]}]}'"#;
        let cases = [
            ("tercet stream create prices --partitions 4 --compact", "[...]"),
            (&format!("printf 'coffee:4\\ntea:3\\nmilk:2\\n' | {kcat} -P -t prices -K:"), ""),
            (&delete("coffee"), "ok: 2 of prices:3 [..]\n"),
            (&delete("tea"), "ok: 3 of prices:2 [..]\n"),
            // Now the key is in three partitions: by each hash, and by a client's choice.
            ("tercet submit --stream prices --record-key milk 5", "ok: 3 of prices:3 [..]\n"),
            ("tercet submit --stream prices:1 --record-key milk 6", &appended(1)),
            (&delete("milk"), "ok: 4 of prices:3 [..]\n"),
            (&delete("milk"), "ok: 4 of prices:3 [..]by an earlier request[..]\n"),
            // This key has never been anywhere.
            (&delete("k3"), "ok: 1 ([..]\n"),
            (
                &records,
                "0:k3=NULL 1:milk=6 1:milk=NULL 2:milk=2 2:milk=NULL 2:tea=3 2:tea=NULL \
                 3:coffee=4 3:coffee=NULL 3:milk=5 3:milk=NULL\n",
            ),
            ("tercet stream delete prices", "[...]"),
            // The same holds before a topic is compacted.
            ("tercet stream create prices --partitions 4", "[...]"),
            (&format!("echo coffee:4 | {kcat} -P -t prices -K:"), ""),
            ("tercet submit --stream prices --tombstone --record-key coffee", "[..]\n"),
            (&records, "3:coffee=4 3:coffee=NULL\n"),
            // The value is not in the log yet when the node searches.
            (set_and_delete, "[...]"),
            (&records, "0:k3=NULL 2:k3=5 2:k3=NULL 3:coffee=4 3:coffee=NULL\n"),
            ("tercet stream delete prices", "[...]"),
        ];
        cluster.addresses().into_iter().try_for_each(|node| expect(cluster.dir(), &[node], &cases))
    });
}
