//! `tercet install`: puts a node on this machine under systemd, with the unit in `deploy/`.
//!
//! It can be repeated. It replaces only the program: another configuration file may have the only copy of a
//! secret, and another unit has somebody's changes.

use std::fs::{self, Permissions};
use std::io::Write as _;
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use serde_json::json;
use tercet_server::ServerConfig;

use crate::config::{self, ClusterFile};
use crate::output::{self, Failure};
use crate::serve::args::ServeArgs;

const UNIT_TEXT: &str = include_str!("../../../../deploy/tercet.service");
const UNIT: &str = "/etc/systemd/system/tercet.service";
// The unit names these.
const PROGRAM: &str = "/usr/local/bin/tercet";
const CONFIG: &str = "/etc/tercet/tercet.toml";
const HOME: &str = "/var/lib/tercet";
const DATA: &str = "/var/lib/tercet/data";
const USER: &str = "tercet";

/// How long the node may take to listen.
const START: Duration = Duration::from_secs(15);

pub(crate) fn run(path: &Path, json: bool) -> anyhow::Result<u8> {
    let node =
        config::server_config(&ServeArgs { config: Some(path.into()), ..Default::default() })?;
    let text = fs::read(path).with_context(|| path.display().to_string())?;
    if let Some(why) = obstacle(path, &text, &node)? {
        return Err(Failure::new(2, format!("nothing was installed: {why}")).into());
    }
    let was_running = call("systemctl", &["is-active", "--quiet", "tercet"]).is_ok();
    add_user()?;
    put(PROGRAM, &fs::read(std::env::current_exe()?)?, 0o755)?;
    put(CONFIG, &text, 0o640)?;
    call("chgrp", &[USER, CONFIG])?;
    if !Path::new(UNIT).exists() {
        put(UNIT, UNIT_TEXT.as_bytes(), 0o644)?;
    }
    call("systemctl", &["daemon-reload"])?;
    call("systemctl", &["enable", "--now", "tercet"])?;
    await_port(&node)?;
    let id = node.node;
    output::line(if json {
        json!({ "node": id, "config": CONFIG, "data": DATA, "started": !was_running }).to_string()
    } else if was_running {
        format!("n{id} was running already, and takes this program at: systemctl restart tercet")
    } else {
        format!("n{id} runs, with its data in {DATA}. Its output: journalctl -u tercet")
    })?;
    Ok(0)
}

/// Returns why the node of this file cannot be installed here, if there is a reason.
fn obstacle(path: &Path, text: &[u8], node: &ServerConfig) -> Result<Option<String>, Failure> {
    let has_log = |dir: &Path| dir.join("identity").exists();
    let why = if let Some(setting) = ClusterFile::read(path)?.own_paths() {
        format!("the file has {setting}, but the unit reads {CONFIG} and writes only to {DATA}")
    } else if !rustix::process::geteuid().is_root() {
        "this needs root: run it with sudo".to_owned()
    } else if !Path::new("/run/systemd/system").exists() {
        "this machine does not run systemd: let your supervisor run `tercet serve`".to_owned()
    } else if fs::read(CONFIG).is_ok_and(|installed| installed != text) {
        format!("{CONFIG} exists, and is another file: edit that one, or move it away")
    } else if has_log(&node.data) && !has_log(Path::new(DATA)) {
        format!(
            "this node has data in {}: stop it, and move that directory to {DATA}",
            node.data.display()
        )
    } else {
        return Ok(None);
    };
    Ok(Some(why))
}

fn add_user() -> anyhow::Result<()> {
    if call("id", &[USER]).is_err() {
        let account = ["--system", "--user-group", "--shell", "/usr/sbin/nologin"];
        call("useradd", &[&account[..], &["--home-dir", HOME, USER]].concat())?;
    }
    // A directory that was restored or moved here belongs to root.
    if Path::new(DATA).exists() {
        call("chown", &["--recursive", &format!("{USER}:{USER}"), DATA])?;
    }
    Ok(())
}

/// Writes a file at once and durably, also while its program runs.
fn put(path: &str, content: &[u8], mode: u32) -> anyhow::Result<()> {
    let dir = Path::new(path).parent().expect("the path is absolute");
    let write = || -> std::io::Result<()> {
        if !dir.exists() {
            fs::create_dir_all(dir)?;
            fs::set_permissions(dir, Permissions::from_mode(0o755))?;
        }
        let mut file = tempfile::NamedTempFile::new_in(dir)?;
        file.write_all(content)?;
        file.as_file().set_permissions(Permissions::from_mode(mode))?;
        file.as_file().sync_all()?;
        file.persist(path)?;
        Ok(())
    };
    write().with_context(|| format!("{path} cannot be written"))
}

fn call(program: &str, arguments: &[&str]) -> anyhow::Result<()> {
    let line = format!("{program} {}", arguments.join(" "));
    let output = Command::new(program).args(arguments).output();
    let output = output.with_context(|| format!("`{line}` cannot be run"))?;
    if !output.status.success() {
        bail!("`{line}` has failed: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(())
}

/// Waits until the node runs and listens. For systemd it has started when its process exists.
fn await_port(node: &ServerConfig) -> anyhow::Result<()> {
    let deadline = Instant::now() + START;
    while Instant::now() < deadline {
        // A node that cannot have its port or its directory ends within this time.
        std::thread::sleep(Duration::from_millis(500));
        if call("systemctl", &["is-failed", "--quiet", "tercet"]).is_ok() {
            break;
        }
        if TcpStream::connect_timeout(&node.listen, Duration::from_secs(1)).is_ok() {
            return Ok(());
        }
    }
    bail!("the node is installed, but does not run: `journalctl -u tercet` says why")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unit_has_these_paths() {
        let start = format!("ExecStart={PROGRAM} serve --config {CONFIG} --data {DATA}");
        for line in [start, format!("User={USER}"), format!("RequiresMountsFor={HOME}")] {
            assert!(UNIT_TEXT.lines().any(|own| own == line), "{line}");
        }
    }
}
