//! A cluster without a secret, whose certificates `openssl` has made.

mod expiry;

use std::fs;
use std::path::Path;

use anyhow::ensure;
use tercet_client::{Access, Pki};
use tercet_testkit::Cluster;
use tercet_testkit::checker::History;

use super::rotation::{change_under_load, start_with_config, write_config};
use super::secrets::said_by;
use crate::{TERCET, await_logged, has, not_run, on_three};

const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";

/// Runs a line of the shell in a directory, and checks that it prints a text.
fn expect(dir: &Path, line: &str, expected: &str) -> anyhow::Result<()> {
    let (_, said) = said_by("sh", &["-c", &format!("cd '{}' && {line}", dir.display())])?;
    ensure!(said.contains(expected), "{line}: no {expected:?} in {said}");
    Ok(())
}

/// Makes `NAME.pem` and `NAME.key`. With 0 days, the certificate expires within a second.
fn issue(dir: &Path, ca: &str, name: &str, unit: &str, days: u32) -> anyhow::Result<()> {
    let line = format!(
        "openssl req {NEW_KEY} -keyout {name}.key -subj /CN={name}/OU=staff/OU={unit} \
         -addext subjectAltName=IP:127.0.0.1 | openssl x509 -req -CA {ca}.pem -CAkey {ca}.key \
         -copy_extensions copy -days {days} -out {name}.pem && echo issued"
    );
    expect(dir, &line, "issued")
}

fn config(name: &str, ca: &str) -> String {
    format!("[tls]\ncert = '{name}.pem'\nkey = '{name}.key'\nca = '{ca}.pem'\n")
}

/// Tries foreign clients with good and bad certificates on both ports of node 1.
fn try_certificates(cluster: &Cluster) -> anyhow::Result<()> {
    let (dir, address) = (cluster.dir(), cluster.address(1));
    let shows = |name: &str| format!("--cert {name}.pem --key {name}.key");
    let curl = format!("curl -sS --cacert both.pem https://{address}/v1/records");
    for (options, expected) in [
        (shows("reader"), "\"records\""),
        (shows("reader") + " -d x", "\\\"reader\\\" may read, but"),
        (shows("visitor"), "gives no right"),
        (String::new(), "asks for a client certificate"),
        (shows("expired"), "curl: ("),
        (shows("foreign"), "curl: ("),
    ] {
        expect(dir, &format!("{curl} {options}"), expected)?;
    }
    await_logged(cluster, 1, "is refused: its certificate has expired", 1)?;
    await_logged(cluster, 1, "is refused: its certificate is of another authority", 1)?;
    for (options, expected) in [
        (String::new(), "because it has no certificate"),
        (shows("expired"), "because its certificate has expired"),
        (shows("foreign"), "because its certificate is of another authority"),
        (shows("admin"), "its certificate is not that of a node"),
    ] {
        let peer = cluster.peer_address(1);
        expect(dir, &format!("openssl s_client -quiet -connect {peer} {options}"), "")?;
        await_logged(cluster, 1, expected, 1)?;
    }

    // The nodes show their certificates to each other for the page.
    let watch =
        format!("curl -sN -m20 --cacert both.pem {} https://{address}/v1/watch", shows("reader"));
    expect(dir, &format!("{watch} | grep -m1 'clock.,.node.:2'"), "clock")?;

    let tercet = |name: &str| {
        format!("TERCET_CERT={name}.pem TERCET_KEY={name}.key TERCET_CA=both.pem {TERCET}")
    };
    let (admin, by_name) = (tercet("admin"), address.replace("127.0.0.1", "localhost"));
    expect(dir, &format!("{admin} read --node {by_name}"), "is not valid for localhost")?;
    expect(dir, &format!("{admin} token revoke reader --node {address}"), "is revoked")?;
    cluster.await_healed()?;
    expect(dir, &format!("{} read --node {address}", tercet("reader")), "is revoked")
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_cluster_uses_its_own_pki() {
    let name = "a_cluster_uses_its_own_pki";
    if !has("curl") || !has("openssl") {
        return not_run(name, "it needs the commands curl and openssl");
    }
    on_three(name, 1, |cluster, _| {
        let dir = &cluster.dir().to_owned();
        for ca in ["old", "new", "other"] {
            let line = format!(
                "openssl req -x509 {NEW_KEY} -keyout {ca}.key -out {ca}.pem -subj /CN={ca}"
            );
            expect(dir, &format!("{line} && echo made"), "made")?;
        }
        fs::write(
            dir.join("both.pem"),
            [fs::read(dir.join("old.pem"))?, fs::read(dir.join("new.pem"))?].concat(),
        )?;
        issue(dir, "new", "expired", "tercet-node-1", 0)?;
        issue(dir, "other", "foreign", "tercet-node-1", 9)?;
        issue(dir, "new", "admin", "tercet-operate", 9)?;
        issue(dir, "new", "reader", "tercet-read", 9)?;
        issue(dir, "new", "visitor", "read", 9)?;
        let issue_node =
            |ca, id| issue(dir, ca, &format!("n{id}"), &format!("tercet-node-{id}"), 9);
        for id in 1..=3 {
            issue_node("old", id)?;
            start_with_config(cluster, id, &config(&format!("n{id}"), "both"))?;
        }
        let [cert, key, ca] = ["admin.pem", "admin.key", "both.pem"].map(|name| dir.join(name));
        let admin = Pki::load(&cert, &key, Some(&ca)).map_err(anyhow::Error::msg)?;
        let admin = Some(Access::Certificate(admin));
        cluster.use_access(admin.as_ref())?;
        cluster.await_healed()?;

        // The nodes notice their new certificates without a signal. This takes more than a second.
        let mut history = History::default();
        change_under_load(cluster, admin, &mut history, |_, id| issue_node("new", id))?;
        expect(
            dir,
            &format!("curl -s --cacert new.pem https://{}/livez", cluster.address(2)),
            "ok",
        )?;
        try_certificates(cluster)?;

        let plain = format!(
            "openssl req {NEW_KEY} -keyout v1.key -subj /CN=v1 | openssl x509 -req -CA new.pem -CAkey \
             new.key -out v1.pem && openssl x509 -in v1.pem -text"
        );
        // OpenSSL 3.2 and later make no certificates of version 1.
        let has_version_1 = expect(dir, &plain, "Version: 1").is_ok();
        let about_v1 = if has_version_1 { "has X.509 version 1" } else { "OU=tercet-node-1" };
        for (text, expected) in [
            (config("v1", "both"), about_v1),
            (config("n2", "both"), "its subject needs OU=tercet-node-1"),
            (config("expired", "both"), "renew it"),
            (config("foreign", "both"), "the other nodes would refuse this one"),
            (config("n1", "missing"), "missing.pem: cannot be read"),
            (config("n1", "both").replace("n1.key", "n2.key"), "cannot be used with the key"),
        ] {
            let file = write_config(
                cluster,
                4,
                &format!("cluster.node = [{{id = 1, peer = '127.0.0.1:1'}}]\n{text}"),
            )?;
            expect(dir, &format!("{TERCET} config check {}", file.display()), expected)?;
        }
        cluster.check_history(&history)
    });
}
