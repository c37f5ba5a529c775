//! What a shell script does with curl alone: it appends bodies and lines, and follows a node's events.

use super::foreign::{appended, expect_of};
use crate::{has, not_run, on_three};

#[test]
#[ignore = "run by cargo xtask test"]
fn a_body_is_one_record_unless_its_lines_are_asked_for() {
    const NAME: &str = "a_body_is_one_record_unless_its_lines_are_asked_for";
    if !has("curl") {
        return not_run(NAME, "curl is not installed");
    }
    let known = "for i in $(seq 200); do curl -sS $N/metrics | grep '^tercet_requests_known [1-9]' \
                 && break; sleep 0.1; done";
    on_three(NAME, 1, |cluster, _| {
        expect_of(
            cluster,
            &[
                (
                    r#"printf '{"records":["a",1]}' | post application/json"#,
                    r#"{"first_seq":1,"last_seq":1,[..]}"#,
                ),
                (
                    r#"printf 'b\r\nc\n' | curl -sS --data-binary @- "$R?lines""#,
                    r#"{"first_seq":2,"last_seq":3,[..]}"#,
                ),
                (
                    "post application/octet-stream -H 'Idempotency-Key: k'",
                    r#"{"first_seq":4,"last_seq":4,[..]}"#,
                ),
                ("tercet submit d", &appended(5)),
                ("tercet read", "{\"records\":[\"a\",1]}\nb\nc\n\nd\n"),
                (known, "tercet_requests_known [..]\n"),
            ],
        )
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn the_events_of_a_node_show_that_it_leads() {
    const NAME: &str = "the_events_of_a_node_show_that_it_leads";
    if !has("curl") {
        return not_run(NAME, "curl is not installed");
    }
    // The comment at the beginning shows that the stream is open.
    let events = "curl -sN -m 20 $N/v1/events | { read -r comment; \
                  tercet transfer n1; tercet transfer n2; tercet transfer n1; \
                  grep -m 1 became_leader; tercet transfer n2; }";
    let shown =
        "n1 leads\nn2 leads\nn1 leads\ndata: {[..]\"kind\":\"became_leader\"[..]}\nn2 leads\n";
    on_three(NAME, 1, |cluster, _| expect_of(cluster, &[(events, shown)]));
}
