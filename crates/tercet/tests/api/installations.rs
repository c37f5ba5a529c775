//! Ordinary installations and ordinary clients, which a node must not refuse or suffer from.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use rustix::process::Signal;
use tercet_client::Client;
use tercet_testkit::cluster::free_ports;

use crate::security::secrets::{init, said_by, told};
use crate::support::operator::{Running, at, gets, on_nodes, says, soon};
use crate::{PATIENCE, TERCET, has, is_root, not_run, on_three};

/// The user and the group `nobody`.
const NOBODY: u32 = 65_534;

fn set_mode(path: &Path, mode: u32) -> std::io::Result<()> {
    fs::set_permissions(path, fs::Permissions::from_mode(mode))
}

/// The node owns only its directory. Its secret belongs to root and its group, and it may not list the
/// directory above. Clients call it by a name in `api.origins`.
#[test]
#[ignore = "run by cargo xtask test"]
fn a_service_user_runs_a_node() {
    let name = "a_service_user_runs_a_node";
    if !is_root() || !has("setpriv") || !has("curl") {
        return not_run(name, "it needs root, and the commands setpriv and curl");
    }
    let run = || -> anyhow::Result<()> {
        let dir = tempfile::tempdir()?;
        init(dir.path(), "demo")?;
        let [file, data, program, ca] =
            ["demo.toml", "data", "tercet", "ca.pem"].map(|name| dir.path().join(name));
        fs::write(&ca, told("ca", &file, &[])?)?;
        fs::copy(TERCET.path(), &program)?;
        fs::create_dir(&data)?;
        chown(&data, Some(NOBODY), Some(NOBODY))?;
        chown(&file, None, Some(NOBODY))?;
        set_mode(&file, 0o440)?;
        set_mode(dir.path(), 0o711)?;
        let ports = free_ports(2)?;
        let (client, peer) = (ports[0], ports[1]);
        let mut node = Running::start(&format!(
            "setpriv --reuid={NOBODY} --regid={NOBODY} --clear-groups {} serve --config={} --data={} \
             --cluster=1=127.0.0.1:{peer} --listen=127.0.0.1:{client} --origins=https://log.example:{client}",
            program.display(),
            file.display(),
            data.display()
        ))?;
        node.expect("tercet form")?;
        let (resolve, ca) = (format!("log.example:{client}:127.0.0.1"), ca.display().to_string());
        let url = format!("https://log.example:{client}/livez");
        let (_, said) = said_by(
            "curl",
            &["-sS", "--noproxy", "*", "--cacert", &ca, "--resolve", &resolve, &url],
        )?;
        ensure!(said == "ok\n", "{said}");
        Ok(())
    };
    run().unwrap_or_else(|error| panic!("{error:#}"));
}

/// Ten seconds are a common period between two requests.
#[test]
#[ignore = "run by cargo xtask test"]
fn an_idle_connection_stays_open() {
    on_nodes("an_idle_connection_stays_open", (1, 0), &[], |cluster, _| {
        cluster.start_all()?;
        let mut stream = TcpStream::connect(cluster.address(cluster.await_leader()?))?;
        stream.set_read_timeout(Some(PATIENCE))?;
        for pause in [0, 11] {
            std::thread::sleep(Duration::from_secs(pause));
            stream.write_all(b"GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n")?;
            let (mut answer, mut byte) = (Vec::new(), [0]);
            while !answer.ends_with(b"\r\n\r\nok\n") {
                stream.read_exact(&mut byte)?;
                answer.extend(byte);
            }
        }
        Ok(())
    });
}

/// Each run of `tercet submit` opens a session, which is an entry without records.
#[test]
#[ignore = "run by cargo xtask test"]
fn many_sessions_leave_a_segment_its_summary() {
    let name = "many_sessions_leave_a_segment_its_summary";
    on_nodes(name, (1, 0), &["--segment=1MiB"], |cluster, _| {
        cluster.start_all()?;
        cluster.await_leader()?;
        for _ in 0..300 {
            cluster.run(async { Client::new(cluster.addresses())?.submit(["x"]).await })?;
        }
        for _ in 0..4 {
            cluster.run(cluster.client().submit([vec![b'x'; 500_000]]))?;
        }
        cluster.stop_all()?;
        ensure!(fs::read(cluster.data(1).join("wal/00000001.seg"))?[1028..1032] == *b"SUMM");
        Ok(())
    });
}

/// On a full copy-on-write file system, a write into the log's own zeros fails.
#[test]
#[ignore = "run by cargo xtask test"]
fn a_write_without_space_ends_no_node() {
    let name = "a_write_without_space_ends_no_node";
    if !has("strace") || !is_root() {
        return not_run(name, "to attach strace to a node needs root");
    }
    on_three(name, 1, |cluster, _| {
        cluster.start_all()?;
        cluster.await_healed()?;
        let (full, all) = (1 + cluster.await_leader()? % 3, at(cluster, &[1, 2, 3]));
        let fail = "-o /dev/null -e trace=pwrite64,pwritev -e inject=pwrite64,pwritev:error=ENOSPC";
        let mut strace = Running::start(&format!("strace -f {fail} -p {}", cluster.pid(full)?))?;
        strace.expect("attached")?;
        says(&format!("submit a {all}"), 0, "ok: 1 ")?;
        soon(|| says(&format!("explain {all}"), 2, &format!("n{full}: the disk is full")))?;
        soon(|| gets(&cluster.address(full), "/readyz", 503, "takes no writes"))?;
        says(&format!("trim --keep=0 {all}"), 0, "record 2")?;
        says(&format!("status {all}"), 0, "degraded")?;
        let status = cluster.status(full).context("it runs")?;
        ensure!(status.first_seq <= status.next_seq, "{status:?}");
        soon(|| says(&format!("transfer {all}"), 0, "leads"))?;
        // A write gets ENOSYS if strace detaches in the middle of it.
        cluster.signal(full, Signal::STOP)?;
        std::thread::sleep(Duration::from_millis(200));
        drop(strace);
        cluster.signal(full, Signal::CONT)?;
        says(&format!("submit b --wait=all {all}"), 0, "ok: 2 ")?;
        cluster.await_healed()
    });
}
