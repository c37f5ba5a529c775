//! A request whose meaning needs a guess changes nothing, and the spelling that its error names works.

use std::time::Duration;

use anyhow::ensure;
use tercet_client::v1::reset_group_request::To;
use tercet_client::v1::{Compaction, NewRecord, ResetGroupRequest, Retention, Trim};
use tercet_client::{Reason, StreamSettings};

use super::foreign::{appended, expect_of};
use super::streams_rust::{refused, with_client};
use crate::on_three;

#[test]
#[ignore = "run by cargo xtask test"]
fn a_guess_changes_nothing_on_the_command_line_and_over_http() {
    on_three("a_guess_changes_nothing_on_the_command_line_and_over_http", 1, |cluster, _| {
        let usage = |says: &str| format!("error: [..]{says}[...][exit 2]");
        let invalid = |says: &str| format!(r#"{{"detail":"[..]{says}[..]"reason":"INVALID"[..]}}"#);
        let old_record = r#"echo '{"value":"old","time":"1971-01-01T00:00Z"}'"#;
        let null_condition =
            r#"{"positions":[{"stream":"a","consumer":"c","next_seq":2,"expect_seq":null}]}"#;
        let cases = [
            ("tercet submit --stream a 1 2 3", &*appended("1 to 3")),
            ("tercet stream set a --retention-size 500", &usage("write 500B, or 500MB")),
            ("tercet stream set a --retention-size 1.000MB", &usage("write 1000MB")),
            ("tercet submit paid –stream a", &usage("write --stream with two hyphens")),
            ("tercet submit a paid", &usage("write --stream a")),
            ("tercet consumer set c 2001-02-03 --stream a", &usage("has no zone")),
            ("tercet group reset c 2962-12-30T00:00Z --topic a", &usage("say end")),
            (
                r#"echo '{"value":"x","time_ms":1798135200}' | tercet submit --stream a --from-json"#,
                &usage("if it counts seconds"),
            ),
            ("curl -sS -X PATCH \"$N/v1/streams/a?retention_size=500\"", &invalid("write 500B")),
            (&format!("curl -sS -d '{null_condition}' $N/v1/append"), &invalid("send 0")),
            (
                "curl -sS -X POST \"$N/v1/groups/c/reset?topic=a&since=1798135200\"",
                &invalid("if it counts seconds"),
            ),
            ("tercet streams | tr -s ' '", "[..]\na 3 1 4 [..] no limit -\ndefault 0 [..]\n"),
            ("tercet submit -- –stream", &appended(1)),
            (&format!("{old_record} | tercet submit --stream a --from-json"), "ok: [..]\n"),
            ("tercet tail a -n 1 --json | jq .time_ms", "31536000000\n"),
            ("tercet trim --stream a --older-than 3600500ms", "a begins with record 1\n"),
            ("tercet trim --older-than 3600500ms", "the log begins with record 1\n"),
            ("tercet stream set a --retention-size 500B --retention-age 86400ms", "[..]500 B)\n"),
        ];
        expect_of(cluster, &cases)
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_number_that_looks_like_another_unit_needs_exact_units() {
    with_client("a_number_that_looks_like_another_unit_needs_exact_units", async |client| {
        let stream = client.stream("a");
        stream.append(["1"]).await?;
        let week = Duration::from_hours(7 * 24).as_secs();
        for retention in [
            Retention { age_ms: Some(week), ..Retention::default() },
            Retention { bytes: Some(500), ..Retention::default() },
        ] {
            let error = refused(stream.configure(retention).await, Reason::Invalid)?;
            ensure!(error.message.contains("exact_units"), "{error}");
            let mut settings = StreamSettings::default();
            settings.retention = retention;
            settings.exact_units = true;
            stream.configure_with(settings).await?;
        }

        let day = Compaction { tombstone_retention_ms: Some(86_400), ..Compaction::default() };
        let table = client.stream("table");
        refused(table.create_compacted(day, Retention::default()).await, Reason::Invalid)?;

        let record = NewRecord::new("2").with_time_ms(1_798_135_200);
        refused(stream.append([record.clone()]).await, Reason::Invalid)?;
        client.atomic().exact_units().append(&stream, [record]).send().await?;

        let in_seconds = ResetGroupRequest {
            group: "c".to_owned(),
            topic: Some("a".to_owned()),
            to: Some(To::SinceMs(1_798_135_200)),
            ..ResetGroupRequest::default()
        };
        refused(client.reset_group(in_seconds).await, Reason::Invalid)?;

        let by_age = Trim::OlderThanMs(week);
        refused(stream.trim(by_age).await, Reason::Invalid)?;
        refused(client.trim(by_age).await, Reason::Invalid)?;
        client.atomic().exact_units().trim(&stream, by_age).send().await?;
        Ok(())
    });
}
