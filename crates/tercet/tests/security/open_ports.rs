//! Commands that open a port without being told to: `tercet page`, and `tercet node` on a network.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};

use super::secrets::{init, said_by, told};
use crate::api::streams_http::Port;
use crate::faults::machines::Machines;
use crate::support::dirs;
use crate::support::operator::{Running, at, says, soon};
use crate::{TERCET, has, is_root, not_run, on_three_with};

/// Starts `tercet page`, and returns it with the address that it prints.
fn page(line: &str) -> anyhow::Result<(Running, Port)> {
    let mut page = Running::start(line)?;
    page.expect("Ctrl-C")?;
    let address = page.said.split(' ').next().context("it prints an address")?;
    let port = Port { url: address.trim_end_matches('/').to_owned(), options: Vec::new() };
    Ok((page, port))
}

#[test]
#[ignore = "run by cargo xtask test"]
fn the_page_needs_its_key_and_only_reads_unless_it_is_told_otherwise() {
    let name = "the_page_needs_its_key_and_only_reads_unless_it_is_told_otherwise";
    if !has("curl") {
        return not_run(name, "it needs the command curl");
    }
    let dir = tempfile::tempdir().unwrap();
    init(dir.path(), "demo").unwrap();
    let file = dir.path().join("demo.toml");
    let config = format!("--config={}", file.display());
    on_three_with(name, 1, &[&config], |cluster, _| {
        cluster.start_all()?;
        cluster.await_healed()?;
        let nodes = at(cluster, &[1, 2, 3]);
        says(&format!("submit private --stream=orders {config} {nodes}"), 0, "ok")?;
        let admin = told("token", &file, &["--name=admin", "--may=operate"])?;
        let with_url = format!("env TERCET_URL={admin} {TERCET} page --port=0 {nodes}");
        let records = "GET /v1/nodes/1/v1/streams/orders/records";
        for line in [&with_url, &format!("{TERCET} page --port=0 {config} {nodes}")] {
            let (_running, port) = page(line)?;
            ensure!(port.text(records, &[], 200)?.contains("private"));
            let (host, _) = port.url.rsplit_once('/').context("it has a key")?;
            for url in [host.to_owned(), format!("{host}/guessed")] {
                let stranger = Port { url, options: Vec::new() };
                for request in ["GET /", "GET /v1/records", records] {
                    ensure!(stranger.text(request, &[], 403)?.contains("needs its key"));
                }
            }
            for request in [
                "DELETE /v1/nodes/1/v1/streams/orders",
                "POST /v1/nodes/1/v1/streams/orders/records",
                "POST /v1/nodes/1/v1/groups/g/reset?to=end",
                "POST /v1/records",
                "POST /v1/transfer",
            ] {
                ensure!(port.text(request, &[], 403)?.contains("tercet page --may"));
            }
        }
        let (_running, port) = page(&format!("{with_url} --may=operate"))?;
        port.text("DELETE /v1/nodes/1/v1/streams/orders", &[], 200)?;

        // A refused token is no dead node.
        let mut watch = Running::start(&format!("curl -sN {}/v1/watch", port.url))?;
        watch.expect("\"kind\":\"clock\"")?;
        says(&format!("token revoke admin {config} {nodes}"), 0, "revoked")?;
        watch.end()?;
        ensure!(watch.expect("\"kind\":\"away\"").is_err(), "{}", watch.said);
        ensure!(soon(|| port.text("GET /v1/about", &[], 401))?.contains("is revoked"));

        // Nor is a token that has expired while the nodes were down.
        let guest = told("token", &file, &["--name=guest", "--may=read", "--valid-for=10s"])?;
        let expires_at = Instant::now() + Duration::from_secs(11);
        let (_running, port) =
            page(&format!("env TERCET_URL={guest} {TERCET} page --port=0 {nodes}"))?;
        let mut watch = Running::start(&format!("curl -sN {}/v1/watch", port.url))?;
        watch.expect("\"kind\":\"clock\"")?;
        cluster.stop_all()?;
        watch.expect("\"kind\":\"away\"")?;
        std::thread::sleep(expires_at.saturating_duration_since(Instant::now()));
        cluster.start_all()?;
        watch.end()?;
        ensure!(soon(|| port.text("GET /v1/about", &[], 401))?.contains("expired"));
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_lab_on_a_network_takes_values_and_asks_for_its_secret_for_the_rest() -> anyhow::Result<()> {
    let name = "a_lab_on_a_network_takes_values_and_asks_for_its_secret_for_the_rest";
    if !is_root() || !has("ip") || !has("curl") {
        not_run(name, "it needs root, and the commands ip and curl");
        return Ok(());
    }
    let machines = Machines::new()?;
    let dir = dirs::memory_dir()?;
    let addresses = [1, 2, 3].map(|id| format!("{}:7101", machines.ip(id)));
    let nodes = format!("--node={}", addresses.join(","));
    let start = |id: usize, secret: &str| {
        let namespace = machines.namespace(id);
        let node = format!("{TERCET} node {id} {nodes} --dir={}", dir.path().display());
        Running::start(&format!("ip netns exec {namespace} env {secret} {node}"))
    };
    start(1, "-u TERCET_LAB_TOKEN")?.expect("set TERCET_LAB_TOKEN")?;
    let ours = "TERCET_LAB_TOKEN=our-class";
    let mut running = vec![start(1, ours)?, start(2, ours)?];
    start(3, "TERCET_LAB_TOKEN=other-class")?.expect("the same TERCET_LAB_TOKEN")?;
    running.push(start(3, ours)?);

    let tercet = |secret: &str, command: &str, code, text: &str| {
        let line = format!("{secret} {TERCET} {command} {nodes}");
        let (found, said) = said_by("env", &Vec::from_iter(line.split(' ')))?;
        ensure!(found == Some(code) && said.contains(text), "{line}: {found:?}, {said}");
        Ok(())
    };
    let stranger = "TERCET_LAB_TOKEN=a-good-guess";
    tercet(stranger, "submit 1 --timeout=60s", 0, "ok: 1 ")?;
    let port = Port {
        url: format!("http://{}", addresses[0]),
        options: vec!["--noproxy".into(), "*".into()],
    };
    let call = "<methodCall><methodName>SubmitValue</methodName><params><param><value><int>2</int></value></param></params></methodCall>";
    let answer = port.text("POST /RPC2", &["-H", "content-type: text/xml", "-d", call], 200)?;
    ensure!(!answer.contains("fault"), "{answer}");
    ensure!(port.text("DELETE /v1/records?keep=0", &[], 403)?.contains("TERCET_LAB_TOKEN"));
    for command in ["trim --keep=0", "transfer", "member remove 3", "consumer set c end"] {
        tercet(stranger, command, 1, "the lab's secret")?;
    }
    tercet(stranger, "read", 0, "1\n2\n")?;
    tercet(ours, "trim --keep=1", 0, "")?;
    tercet(ours, "do transfer", 0, "")?;
    tercet(stranger, "read", 0, "2\n")
}
