//! A request that cannot succeed gets a refusal that names the cause, at each node and on each port.

use std::io::Read as _;

use anyhow::ensure;
use serde_json::json;
use tercet_client::{Client, Outcome, Reason, v1};

use super::streams_rust::refused;
use crate::kafka::frames::{send, start_empty};
use crate::{eventually, http, on_three};

#[test]
#[ignore = "run by cargo xtask test"]
fn each_node_gives_the_same_refusal() {
    on_three("each_node_gives_the_same_refusal", 1, |cluster, _| {
        start_empty(cluster)?;
        let request = json!({
            "trims": vec![json!({"stream": "t", "keep": 1}); 100],
            "appends": vec![json!({"stream": "t", "records": [{"value": "v"}]}); 1001],
            "positions": vec![json!({"stream": "t", "consumer": "c", "next_seq": 1}); 100],
            "acks": [{"queue": "q", "stream": "t", "lease_id": "0123456789abcdef", "accept": [1]}],
        });
        for address in cluster.addresses() {
            let answer =
                http(&address, "POST /v1/append", "application/json", &request.to_string());
            let answer = answer.unwrap_or_else(|error| error.to_string());
            for part in ["TOO_LARGE", "not_appended", "1001 appends", "1000 are allowed"] {
                ensure!(answer.contains(part), "{address}: no {part:?} in {answer}");
            }

            let reset = v1::ResetGroupRequest {
                topic: Some("default".to_owned()),
                to: Some(v1::reset_group_request::To::First(true)),
                ..Default::default()
            };
            let reset = cluster.run(async { Client::new([&address])?.reset_group(reset).await });
            let error = refused(reset, Reason::Invalid)?;
            ensure!(error.outcome == Outcome::NotAppended, "{error}");
            ensure!(error.message.contains("a name is not empty"), "{error}");
        }
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn each_port_names_another_protocol() {
    on_three("each_port_names_another_protocol", 1, |cluster, _| {
        let (_, kafka) = start_empty(cluster)?;
        let ports = [
            ("HTTP", cluster.address(1)),
            ("Kafka's protocol", kafka[0].clone()),
            ("Tercet's peer protocol", cluster.peer_address(1)),
        ];
        let beginnings: [(&str, &[u8]); 5] = [
            ("the PROXY protocol (version 1)", b"PROXY TCP4 192.0.2.1 192.0.2.2 50000 9092\r\n"),
            ("the PROXY protocol (version 2)", b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0"),
            ("HTTP", b"HEAD / HTTP/1.0\r\n\r\n"),
            ("Kafka's protocol", b"\0\0\0\x0a\0\x12\0\0\0\0\0\x07\xff\xff"),
            ("Tercet's peer protocol", b"CT\x01\x01\0\0\0\0\0\0\0\0\0\0\0\0"),
        ];
        for (own, address) in &ports {
            for (other, bytes) in beginnings.iter().filter(|(other, _)| other != own) {
                let line = format!("the other side speaks {other}, not {own}: ");
                // A node logs only a few refusals in a second.
                eventually(|| {
                    let mut answer = String::new();
                    if !cluster.log(1).contains(&line) {
                        send(address, &[bytes.to_vec()])?.read_to_string(&mut answer)?;
                        ensure!(*own != "HTTP" || answer.contains(&line), "{line}: {answer}");
                    }
                    ensure!(cluster.log(1).contains(&line), "the log lacks {line:?}");
                    Ok(())
                })?;
            }
        }
        Ok(())
    });
}
