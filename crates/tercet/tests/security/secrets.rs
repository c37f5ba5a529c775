//! Tests of a cluster with a secret. Its nodes accept only each other, and name everybody else.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use tercet_client::{Client, ClusterUrl, Reason, SubmitOptions};
use tercet_testkit::{Cluster, cluster::free_ports};
use tokio_stream::StreamExt as _;

use crate::{PATIENCE, TERCET, await_logged, has, not_run, on_three, on_three_with};

/// Writes the configuration file of a new cluster on this machine. Returns the fingerprint of its
/// secret.
pub(crate) fn init(dir: &Path, name: &str) -> anyhow::Result<String> {
    let hosts = ["127.0.0.1"; 3];
    let output = Command::new(TERCET)
        .current_dir(dir)
        .args(["--json", "init", name])
        .args(hosts)
        .output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let said: Value = serde_json::from_slice(&output.stdout)?;
    Ok(said["fingerprint"].as_str().context("a fingerprint")?.to_owned())
}

/// Runs a fourth process that calls itself node 3, until it and node 1 have both said `expected`.
fn run_a_stranger(cluster: &Cluster, file: &Path, expected: [&str; 2]) -> anyhow::Result<()> {
    let ports = free_ports(2)?;
    let data = file.with_extension("data");
    let log = file.with_extension("log");
    let mut stranger = Command::new(TERCET)
        .args(["serve", "--stop-with-stdin", "--id=3"])
        .arg(format!("--config={}", file.display()))
        .arg(format!("--cluster={}", cluster.members()))
        .arg(format!("--data={}", data.display()))
        .args([format!("--listen=127.0.0.1:{}", ports[0])])
        .args([format!("--peer-listen=127.0.0.1:{}", ports[1])])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(fs::File::create(&log)?)
        .spawn()?;
    let deadline = Instant::now() + PATIENCE;
    let heard = loop {
        let said = [fs::read_to_string(&log)?, cluster.log(1)];
        if said.iter().zip(expected).all(|(said, expected)| said.contains(expected)) {
            break Ok(());
        }
        if Instant::now() > deadline {
            break Err(anyhow::anyhow!("expected {expected:?}, not {}", said.join("\nn1: ")));
        }
        std::thread::sleep(std::time::Duration::from_millis(10));
    };
    stranger.kill()?;
    stranger.wait()?;
    heard
}

#[test]
#[ignore = "run by cargo xtask test"]
fn nodes_with_a_secret_accept_nobody_else() {
    let name = "nodes_with_a_secret_accept_nobody_else";
    let dir = tempfile::tempdir().expect("a directory");
    let [ours, theirs] =
        ["demo", "other"].map(|name| init(dir.path(), name).expect("a file is written"));
    let [demo, other, open] =
        ["demo.toml", "other.toml", "open.toml"].map(|name| dir.path().join(name));
    on_three_with(name, 1, &[&format!("--config={}", demo.display())], |cluster, _| {
        cluster.start_all()?;
        cluster.await_leader()?;
        cluster.run(cluster.client().submit(["1"]))?;
        cluster.await_healed()?;

        run_a_stranger(
            cluster,
            &other,
            [
                &format!(
                    "another secret than this node, whose secret has the fingerprint {theirs}"
                ),
                &format!(
                    "it has another secret, with the fingerprint {theirs}; that of this node has {ours}"
                ),
            ],
        )?;
        fs::write(&open, "")?;
        run_a_stranger(
            cluster,
            &open,
            ["the other side uses TLS, but this node has no secret", "it does not use TLS"],
        )?;

        let mut stream = TcpStream::connect(cluster.peer_address(1))?;
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.write_all(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")?;
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer)?;
        ensure!(answer.len() == 7 && answer[0] == 0x15, "more than a TLS alert: {answer:?}");

        // Each alert has its number in RFC 8446.
        for (version, alert) in [("-tls1_3", "alert number 116"), ("-tls1_2", "alert number 70")] {
            if !has("openssl") {
                not_run(name, "a foreign TLS client needs the command openssl");
                break;
            }
            let output = Command::new("openssl")
                .args(["s_client", "-quiet", version, "-connect", &cluster.peer_address(1)])
                .stdin(Stdio::null())
                .output()?;
            let said = String::from_utf8_lossy(&output.stderr);
            ensure!(output.stdout.is_empty() && said.contains(alert), "{version}: {output:?}");
        }

        cluster.run(cluster.client().submit(["2"]))?;
        cluster.await_healed()
    });
}

#[test]
fn a_secret_is_written_once_and_for_its_owner() {
    let dir = tempfile::tempdir().expect("a directory");
    init(dir.path(), "demo").expect("a file is written");
    let path = dir.path().join("demo.toml");
    let before = fs::read(&path).expect("it is there");
    let mode = fs::metadata(&path).expect("it is there").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    let error = init(dir.path(), "demo").expect_err("it exists").to_string();
    assert!(error.contains("demo.toml exists"), "{error}");
    assert_eq!(fs::read(&path).expect("it is there"), before);
    let check =
        || Command::new(TERCET).args(["config", "check"]).arg(&path).output().expect("it starts");
    let several = String::from_utf8_lossy(&check().stderr).into_owned();
    assert!(several.contains("n1, n2, n3 all have an address of this machine"), "{several}");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).expect("it is ours");
    let readable = String::from_utf8_lossy(&check().stderr).into_owned();
    assert!(readable.contains("other users can read this secret: chmod 600"), "{readable}");
}

/// Runs a command, and returns its exit code and everything that it prints.
pub(crate) fn said_by(program: &str, arguments: &[&str]) -> anyhow::Result<(Option<i32>, String)> {
    let mut command = Command::new(program);
    let output = command.args(arguments).stdin(Stdio::null()).output()?;
    let said = [output.stdout, output.stderr].concat();
    Ok((output.status.code(), String::from_utf8_lossy(&said).into_owned()))
}

/// Returns what a command of the program prints about the cluster of a file.
pub(crate) fn told(command: &str, file: &Path, arguments: &[&str]) -> anyhow::Result<String> {
    let config = format!("--config={}", file.display());
    let (code, said) = said_by(TERCET.as_str(), &[&[command, &config], arguments].concat())?;
    ensure!(code == Some(0), "{said}");
    Ok(said.trim().to_owned())
}

/// Opens the page of a cluster as a browser does, without a token. The page may only read.
fn see_page(cluster: &Cluster, url: &str) -> anyhow::Result<()> {
    let mut page = Command::new(TERCET)
        .args(["page", "--port=0", "--node", &cluster.addresses().join(",")])
        .env("TERCET_URL", url)
        .stdout(Stdio::piped())
        .spawn()?;
    let mut said = String::new();
    let seen = (|| {
        BufReader::new(page.stdout.take().context("an output")?).read_line(&mut said)?;
        let url = said.split(' ').next().unwrap_or_default();
        let (_, live) = said_by("curl", &["-sN", "-m2", &format!("{url}v1/watch?back=1m")])?;
        for node in 1..=3 {
            let up = format!("\"kind\":\"clock\",\"node\":{node}");
            ensure!(live.contains(&up), "the page does not see n{node}: {live}");
        }
        let (_, refused) = said_by("curl", &["-s", "-d", "x", &format!("{url}v1/records")])?;
        ensure!(refused.contains("tercet page --may append"), "{refused}");
        Ok(())
    })();
    page.kill()?;
    page.wait()?;
    seen
}

#[test]
#[ignore = "run by cargo xtask test"]
fn clients_need_tls_and_a_token() {
    let name = "clients_need_tls_and_a_token";
    if !has("curl") || !has("openssl") || !has("python3") {
        return not_run(name, "foreign clients are the commands curl, openssl and python3");
    }
    let dir = tempfile::tempdir().expect("a directory");
    for name in ["demo", "other"] {
        init(dir.path(), name).expect("a file is written");
    }
    let [demo, other, ca, other_ca] =
        ["demo.toml", "other.toml", "ca.pem", "other.pem"].map(|name| dir.path().join(name));
    on_three_with(name, 1, &[&format!("--config={}", demo.display())], |cluster, _| {
        cluster.start_all()?;
        cluster.await_leader()?;
        fs::write(&ca, told("ca", &demo, &[])?)?;
        fs::write(&other_ca, told("ca", &other, &[])?)?;
        let token = |file: &Path, may: &str| {
            told("token", file, &["--bearer", "--name=audit", &format!("--may={may}")])
        };
        let all = token(&demo, "read,append")?;
        let port = cluster.address(1).replace("127.0.0.1:", "");
        let curl = |ca: &Path, token: &str, url: &str, more: &[&str]| {
            // curl sends no header without a value.
            let scheme = if token.is_empty() { "" } else { " Bearer " };
            let (ca, bearer) = (ca.display().to_string(), format!("Authorization:{scheme}{token}"));
            let url = url.replace("PORT", &port);
            said_by("curl", &[&["-sS", "--cacert", &ca, "-H", &bearer, &url], more].concat())
        };

        const RECORDS: &str = "https://localhost:PORT/v1/records";
        let there = format!("log.example:{port}:127.0.0.1");
        for (ca, token, url, more, code, expected) in [
            (&ca, &*all, RECORDS, &["-d", "paid"][..], 0, "\"first_seq\":1"),
            (&ca, &*all, RECORDS, &["--http1.1"], 0, "\"value\":\"paid\""),
            (&ca, &*all, "https://127.0.0.1:PORT/", &["--tls-max", "1.2"], 0, "<title>"),
            (&ca, "", "https://localhost:PORT/livez", &[], 0, "ok"),
            (&ca, "", RECORDS, &[], 0, "asks for a token"),
            (&ca, " ", RECORDS, &[], 0, "has no token after Bearer"),
            (&ca, &format!("\u{feff}{all}"), RECORDS, &[], 0, "\"value\":\"paid\""),
            (&ca, "", RECORDS, &["-i"], 0, "www-authenticate: Basic realm=\"tercet\"\r\n"),
            (&ca, &all[1..], RECORDS, &[], 0, "no whole token"),
            (&ca, &token(&other, "operate")?, RECORDS, &[], 0, "not of this cluster's secret"),
            (&ca, &token(&demo, "read")?, RECORDS, &["-d", "x"], 0, "the right to append"),
            (&ca, &all, RECORDS, &["-X", "DELETE"], 0, "the right to operate"),
            (&ca, &all, "http://localhost:PORT/v1/records", &[], 0, "say https:// instead"),
            (&other_ca, &all, RECORDS, &[], 60, "certificate"),
            (
                &ca,
                &all,
                "https://log.example:PORT/livez",
                &["--resolve", &there],
                60,
                "log.example",
            ),
        ] {
            let (ended, said) = curl(ca, token, url, more)?;
            ensure!(
                ended == Some(code) && said.contains(expected),
                "{url} {more:?}: {ended:?} {said}"
            );
        }
        await_logged(cluster, 1, "\"audit\" may read, but this needs the right to append", 1)?;
        ensure!(!cluster.log(1).contains(&all), "a log has no token");

        // TLS 1.1 ends with an alert, and no cipher is chosen.
        let address = cluster.address(1);
        let old = ["s_client", "-tls1_1", "-cipher", "DEFAULT@SECLEVEL=0", "-connect", &address];
        let (_, said) = said_by("openssl", &old)?;
        ensure!(said.contains("Cipher is (NONE)") && said.contains("SSL alert"), "{said}");

        let script = format!(
            "import ssl, xmlrpc.client\n\
             trusted = ssl.create_default_context(cafile={ca:?})\n\
             trusted.verify_flags |= ssl.VERIFY_X509_STRICT\n\
             node = xmlrpc.client.ServerProxy('https://audit:{all}@{address}', context=trusted)\n\
             print(node.SubmitValue(2), node.GetLog())"
        );
        let (_, said) = said_by("python3", &["-c", &script])?;
        ensure!(said.contains("Success") && said.contains("'value': '2'"), "{said}");

        let own = told("token", &demo, &["--name=audit", "--may=read"])?;
        see_page(cluster, &own)?;

        // The program's own client knows the cluster by the fingerprint in its access.
        let foreign = told("token", &other, &["--name=audit", "--may=read"])?;
        let example = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/client.py");
        for (url, expected) in [(&own, "paid"), (&foreign, "has another secret")] {
            let url = format!("TERCET_URL={url}");
            let (_, said) = said_by("env", &[&url, "python3", example, &address, "log"])?;
            ensure!(said.contains(expected), "{said}");
        }
        for (url, expected) in [
            (&*foreign, "has another secret than this access is for"),
            ("", "this node takes requests with TLS only"),
            ("tercet://x", "TERCET_URL: it is not what `tercet token` prints"),
        ] {
            let output = Command::new(TERCET)
                .args(["submit", "x", "--node", &address])
                .env("TERCET_URL", url)
                .output()?;
            let said = String::from_utf8_lossy(&output.stderr);
            ensure!(!output.status.success() && said.contains(expected), "{said}");
        }
        Ok(())
    });
}

/// A client that expects a secret where there is none must not stay in the dark.
#[test]
#[ignore = "run by cargo xtask test"]
fn tls_on_a_plain_port_is_named() {
    let dir = tempfile::tempdir().expect("a directory");
    init(dir.path(), "demo").expect("a file is written");
    on_three("tls_on_a_plain_port_is_named", 1, |cluster, _| {
        cluster.start_all()?;
        cluster.await_leader()?;
        let url = told("token", &dir.path().join("demo.toml"), &["--name=x", "--may=read"])?;
        let output = Command::new(TERCET)
            .args(["read", "--node", &cluster.address(1)])
            .env("TERCET_URL", url)
            .output()?;
        let said = String::from_utf8_lossy(&output.stderr);
        ensure!(
            said.contains("answers without TLS") && said.contains("unset TERCET_URL"),
            "{said}"
        );
        await_logged(cluster, 1, "a client uses TLS, but this node has no secret", 1)
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_name_has_its_own_keys_until_it_is_revoked() {
    let dir = tempfile::tempdir().expect("a directory");
    init(dir.path(), "demo").expect("a file is written");
    let demo = dir.path().join("demo.toml");
    let config = format!("--config={}", demo.display());
    on_three_with("a_name_has_its_own_keys_until_it_is_revoked", 1, &[&config], |cluster, _| {
        cluster.start_all()?;
        // A follower passes the names on to its leader.
        let follower = cluster.await_leader()? % 3 + 1;
        let address = cluster.address(follower);
        let client = |arguments: &[&str]| {
            let url = told("token", &demo, &[arguments, &["--may=read,append"]].concat())?;
            let access = url.parse::<ClusterUrl>().map_err(anyhow::Error::msg)?.access();
            anyhow::Ok(cluster.run(async { Client::with_access([&address], Some(&access)) })?)
        };
        let (billing, shop) = (client(&["--name=billing"])?, client(&["--name=shop"])?);
        for (client, value, seq) in [(&billing, "a", 1), (&shop, "b", 2), (&billing, "a", 1)] {
            let options = SubmitOptions { key: Some("order-1".into()), ..SubmitOptions::default() };
            ensure!(cluster.run(client.submit_with([value], options))?.first_seq == seq);
        }

        // A stream that is open ends with its token.
        let next = |stream: &mut (dyn tokio_stream::Stream<Item = _> + Unpin)| {
            let mut stream = stream;
            let next =
                cluster.run(async { tokio::time::timeout(PATIENCE, (&mut stream).next()).await });
            anyhow::Ok(format!("{:?}", next?))
        };
        let mut following = Box::pin(cluster.run(billing.follow(3))?);
        let (code, said) =
            said_by(TERCET.as_str(), &["token", "revoke", "billing", &config, "--node", &address])?;
        ensure!(code == Some(0), "{said}");
        cluster.run(shop.submit(["not for billing"]))?;
        let ended = next(&mut following)?;
        ensure!(ended.contains("is revoked"), "{ended}");
        await_logged(cluster, follower, "\"tercet:token\" asks to revoke \"billing\"", 1)?;
        let brief = client(&["--name=brief", "--valid-for=1s"])?;
        let ended = match cluster.run(brief.follow(4)) {
            Ok(following) => next(&mut Box::pin(following))?,
            // The machine is slow.
            Err(error) => error.message,
        };
        ensure!(ended.contains("has expired"), "{ended}");

        cluster.await_healed()?;
        cluster.stop_all()?;
        let data = cluster.data(follower).display().to_string();
        let (_, entries) = said_by(TERCET.as_str(), &["inspect", "--entries", &data])?;
        ensure!(entries.contains("by billing") && entries.contains("by shop"), "{entries}");
        cluster.start_all()?;
        cluster.await_healed()?;
        ensure!(cluster.statuses().iter().flatten().all(|status| status.revoked == ["billing"]));
        let refused = cluster.run(billing.submit(["c"])).err().context("it is revoked")?;
        ensure!(refused.reason == Reason::Unauthenticated, "{refused}");
        ensure!(cluster.run(shop.read(1, 10))?.len() == 3);
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_rust_client_needs_only_the_url() {
    let dir = tempfile::tempdir().expect("a directory");
    init(dir.path(), "demo").expect("a file is written");
    let file = dir.path().join("demo.toml");
    let config = format!("--config={}", file.display());
    on_three_with("a_rust_client_needs_only_the_url", 1, &[&config], |cluster, _| {
        cluster.start_all()?;
        cluster.await_leader()?;
        let url = told("token", &file, &["--name=billing", "--may=append"])?;
        let mut url: ClusterUrl = url.parse().map_err(anyhow::Error::msg)?;
        url.addresses = cluster.addresses();
        cluster.run(async {
            let client = Client::from_url(&url.to_string())?;
            ensure!(client.submit(["paid"]).await?.first_seq == 1);
            let read = client.read(1, 1).await;
            ensure!(read.is_err_and(|error| error.message.contains("the right to read")));
            let refused = Client::from_url("127.0.0.1:7101");
            ensure!(refused.is_err_and(|error| error.reason == Reason::Invalid));
            Ok(())
        })
    });
}
