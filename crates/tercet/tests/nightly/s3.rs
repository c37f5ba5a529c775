//! Backups in a bucket of a real SeaweedFS on loopback. `cargo xtask s3` names its program in
//! `TERCET_WEED`.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::ensure;
use tercet_testkit::{Cluster, Load, Options};

const TERCET: &str = env!("CARGO_BIN_EXE_tercet");
const KEY: &str = "a key for this test";
const BACKUP: &str = "s3://backups/demo";

struct Server {
    dir: PathBuf,
    /// The port of S3, that of the master, and the others.
    ports: Vec<u16>,
    process: Option<Child>,
}

impl Server {
    fn weed(&self) -> anyhow::Result<Command> {
        let mut weed = Command::new(std::env::var("TERCET_WEED").expect("run by `cargo xtask s3`"));
        let log = File::options().create(true).append(true).open(self.dir.join("weed.log"))?;
        weed.current_dir(&self.dir).stdout(log.try_clone()?).stderr(log);
        Ok(weed)
    }

    fn start(&mut self) -> anyhow::Result<()> {
        let identity = serde_json::json!({ "identities": [{
            "name": "test", "actions": ["Admin", "Read", "Write", "List"],
            "credentials": [{ "accessKey": "test", "secretKey": KEY }],
        }]});
        fs::write(self.dir.join("s3.json"), identity.to_string())?;
        let mut weed = self.weed()?;
        weed.args([
            "server",
            "-dir=.",
            "-ip=127.0.0.1",
            "-ip.bind=127.0.0.1",
            "-master.telemetry=false",
        ]);
        weed.args(["-s3", "-s3.config=s3.json", "-s3.ip.bind=127.0.0.1", "-s3.port.iceberg=0"]);
        weed.args(["-master.volumeSizeLimitMB=64", "-volume.max=64"]);
        for (part, ports) in ["s3", "master", "volume", "filer"].iter().zip(self.ports.chunks(2)) {
            weed.args([
                format!("-{part}.port={}", ports[0]),
                format!("-{part}.port.grpc={}", ports[1]),
            ]);
        }
        self.process = Some(weed.spawn()?);
        Ok(())
    }

    fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = process.kill().and_then(|()| process.wait());
        }
    }

    /// Runs a command of the server's own shell.
    fn run(&self, line: &str) -> anyhow::Result<()> {
        let master = format!("-master=127.0.0.1:{}.{}", self.ports[2], self.ports[3]);
        let mut shell = self.weed()?.args(["shell", &master]).stdin(Stdio::piped()).spawn()?;
        writeln!(shell.stdin.take().expect("it is piped"), "{line}")?;
        ensure!(shell.wait()?.success(), "{line}");
        Ok(())
    }

    fn await_ready(&self) -> anyhow::Result<()> {
        let deadline = Instant::now() + Duration::from_secs(120);
        while std::net::TcpStream::connect(("127.0.0.1", self.ports[0])).is_err() {
            ensure!(Instant::now() < deadline, "SeaweedFS does not start: see weed.log");
            std::thread::sleep(Duration::from_millis(50));
        }
        Ok(())
    }

    /// Returns a command whose only way to a bucket is this server, with a static key.
    fn tercet(&self, cluster: &Cluster, words: &[&str]) -> Command {
        let mut command = Command::new(TERCET);
        command.args(words).current_dir(cluster.dir()).env_clear();
        command.env("TERCET_NODES", cluster.addresses().join(","));
        command.env("AWS_ENDPOINT_URL", format!("http://127.0.0.1:{}", self.ports[0]));
        command.envs([("AWS_ACCESS_KEY_ID", "test"), ("AWS_SECRET_ACCESS_KEY", KEY)]);
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}

fn expect(process: Child, code: i32, text: &str) -> anyhow::Result<()> {
    let output = process.wait_with_output()?;
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(
        output.status.code() == Some(code) && said.contains(text),
        "{}, and no {text:?} in: {said}",
        output.status
    );
    Ok(())
}

fn back_up_and_restore(cluster: &mut Cluster) -> anyhow::Result<()> {
    let dir = cluster.dir().join("weed");
    fs::create_dir(&dir)?;
    let mut server = Server { dir, ports: tercet_cluster::free_ports(8)?, process: None };
    server.start()?;
    server.await_ready()?;
    server.run("s3.bucket.create -name backups")?;
    let load = Load::start(cluster.addresses(), 3, 1);
    load.await_progress(50, Duration::from_secs(20));
    expect(server.tercet(cluster, &["verify", BACKUP]).spawn()?, 1, "there is no backup here")?;
    expect(
        server
            .tercet(cluster, &["backup", BACKUP])
            .env("AWS_SECRET_ACCESS_KEY", "wrong")
            .spawn()?,
        1,
        "403",
    )?;
    // The files of a backup below this one must not count.
    for location in ["s3://backups/demo/below", BACKUP, "s3://backups/demo/below"] {
        expect(server.tercet(cluster, &["backup", location]).spawn()?, 0, "backed up records")?;
        load.await_progress(50, Duration::from_secs(20));
    }
    let history = load.finish();
    cluster.await_healed()?;
    expect(server.tercet(cluster, &["backup", BACKUP]).spawn()?, 0, "backed up records")?;
    expect(server.tercet(cluster, &["verify", BACKUP]).spawn()?, 0, "in 2 files")?;

    cluster.stop_all()?;
    (1..=3).try_for_each(|id| cluster.wipe(id))?;
    // The restores outlast a restart of the server.
    server.kill();
    let restore =
        |id| server.tercet(cluster, &["restore", BACKUP, "--data"]).arg(cluster.data(id)).spawn();
    let restores = (1..=3).map(restore).collect::<Result<Vec<_>, _>>()?;
    server.start()?;
    restores.into_iter().try_for_each(|restore| expect(restore, 0, "restored records 1 to"))?;
    cluster.check_history(&history)?;

    server.run("fs.rm /buckets/backups/demo/0000000002.backup")?;
    let missing = "s3://backups/demo/0000000002.backup: the file is missing";
    expect(server.tercet(cluster, &["restore", BACKUP, "--data", "other"]).spawn()?, 1, missing)?;
    ensure!(!cluster.dir().join("other").exists());
    Ok(())
}

#[test]
fn a_cluster_is_restored_from_a_bucket() {
    let mut cluster =
        Cluster::started(Path::new(TERCET), Options::three("cargo xtask s3")).expect("a cluster");
    if let Err(error) = back_up_and_restore(&mut cluster) {
        panic!("{error:#}");
    }
}
