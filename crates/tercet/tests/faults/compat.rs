//! The flags, requests and files of release 0.1.0, on real nodes.

use crate::foreign::{appended, expect_of};
use crate::{has, not_run, on_three_with};

#[test]
#[ignore = "run by cargo xtask test"]
fn programs_of_the_first_release_work() {
    const NAME: &str = "programs_of_the_first_release_work";
    if !has("curl") {
        return not_run(NAME, "curl is not installed");
    }
    let known = "for i in $(seq 200); do curl -sS $N/metrics | grep '^tercet_requests_known [1-9]' \
                 && break; sleep 0.1; done";
    // The comment at the beginning shows that the stream is open.
    let events = "curl -sN -m 20 $N/v1/events | { read -r comment; \
                  tercet transfer n1; tercet transfer n2; tercet transfer n1; \
                  grep -m 1 became_leader; tercet transfer n2; }";
    let trace = r#"printf '%s\n' '{"script":"my.lab","seed":7}' '{"line":2,"step":"crash n1"}' \
                   > my.trace; tercet lab show my.trace"#;
    on_three_with(NAME, 1, &["--unpack-json", "--api-threads", "4"], |cluster, _| {
        expect_of(
            cluster,
            &[
                (
                    r#"echo '{"records":["a",1]}' | post application/json"#,
                    r#"{"first_seq":1,"last_seq":2,[..]}"#,
                ),
                (
                    r#"printf 'b\r\nc\n' | curl -sS --data-binary @- "$R?lines""#,
                    r#"{"first_seq":3,"last_seq":4,[..]}"#,
                ),
                (
                    "post application/octet-stream -H 'Idempotency-Key: k'",
                    r#"{"first_seq":5,"last_seq":5,[..]}"#,
                ),
                ("tercet submit d", &appended(6)),
                ("tercet read", "a\n1\nb\nc\n\nd\n"),
                (known, "tercet_requests_known [..]\n"),
                (
                    events,
                    "n1 leads\nn2 leads\nn1 leads\ndata: {[..]\"kind\":\"became_leader\"[..]}\nn2 leads\n",
                ),
                (trace, "my.lab, seed 7\n   2  crash n1\n"),
            ],
        )
    });
}
