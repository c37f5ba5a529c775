//! An intermediate certificate expires under a running cluster and a running backup.

use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use anyhow::ensure;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use tercet_client::{Access, Pki};

use super::{config, expect};
use crate::cli::backups::Follower;
use crate::security::rotation::{start_with_config, write_config};
use crate::{PATIENCE, TERCET, has, not_run, on_three};

type Authority = CertifiedIssuer<'static, KeyPair>;

/// The time in which the nodes must load the short chain, and show their warnings.
const SHORT_LIFE: Duration = Duration::from_secs(12);

fn authority(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

/// Makes `NAME.pem` with the chain, and `NAME.key`.
fn issue(dir: &Path, by: &Authority, name: &str, unit: &str) -> anyhow::Result<()> {
    let (mut params, key) =
        (CertificateParams::new(["127.0.0.1".to_owned()])?, KeyPair::generate()?);
    params.distinguished_name.push(DnType::CommonName, name);
    params.distinguished_name.push(DnType::OrganizationalUnitName, unit);
    let mut private = tempfile::NamedTempFile::new_in(dir)?;
    private.write_all(key.serialize_pem().as_bytes())?;
    private.persist(dir.join(format!("{name}.key")))?;
    Ok(fs::write(dir.join(format!("{name}.pem")), params.signed_by(&key, by)?.pem() + &by.pem())?)
}

fn eventually(dir: &Path, line: &str, expected: &str) -> anyhow::Result<()> {
    let deadline = Instant::now() + SHORT_LIFE + PATIENCE;
    while let Err(error) = expect(dir, line, expected) {
        ensure!(Instant::now() < deadline, error);
        std::thread::sleep(Duration::from_millis(100));
    }
    Ok(())
}

#[test]
#[ignore = "run by cargo xtask test"]
fn an_intermediate_certificate_expires() {
    let name = "an_intermediate_certificate_expires";
    if !has("curl") {
        return not_run(name, "it needs the command curl");
    }
    on_three(name, 1, |cluster, _| {
        let dir = &cluster.dir().to_owned();
        let root = Authority::self_signed(authority("root"), KeyPair::generate()?)?;
        fs::write(dir.join("ca.pem"), root.pem())?;
        issue(dir, &root, "admin", "tercet-operate")?;
        for id in 1..=3 {
            issue(dir, &root, &format!("n{id}"), &format!("tercet-node-{id}"))?;
            start_with_config(cluster, id, &config(&format!("n{id}"), "ca"))?;
        }
        let [cert, key, ca] = ["admin.pem", "admin.key", "ca.pem"].map(|name| dir.join(name));
        let admin = Pki::load(&cert, &key, Some(&ca)).map_err(anyhow::Error::msg)?;
        cluster.use_access(Some(&Access::Certificate(admin)))?;
        cluster.await_healed()?;
        let file =
            format!("cluster.node = [{{id = 3, peer = '127.0.0.1:1'}}]\n{}", config("n3", "ca"));
        let check = format!("{TERCET} config check {}", write_config(cluster, 4, &file)?.display());
        let nodes = [3, 1, 2].map(|id| cluster.address(id)).join(",");
        let tercet = |name: &str, command: &str| {
            format!(
                "TERCET_CERT={name}.pem TERCET_KEY={name}.key TERCET_CA=ca.pem {TERCET} {command} --node {nodes}"
            )
        };
        // Like the probes of Kubernetes, it does not verify the node.
        let get = |path| {
            format!(
                "curl -sk --cert admin.pem --key admin.key https://{}/{path}",
                cluster.address(3)
            )
        };

        let mut short = authority("short");
        short.not_after = (SystemTime::now() + SHORT_LIFE).into();
        let short = Authority::signed_by(short, KeyPair::generate()?, &root)?;
        issue(dir, &short, "n3", "tercet-node-3")?;
        issue(dir, &short, "backup", "tercet-operate")?;
        issue(dir, &short, "late", "tercet-read")?;
        let files =
            [("TERCET_CERT", "backup.pem"), ("TERCET_KEY", "backup.key"), ("TERCET_CA", "ca.pem")];
        let mut backup = Follower::start_with(cluster, &files)?;
        expect(dir, &check, "expires soon")?;
        backup.await_copies(cluster)?;
        issue(dir, &root, "backup", "tercet-operate")?;
        eventually(
            dir,
            &tercet("admin", "explain"),
            "n3: the certificate \"CN=short\" (intermediate)",
        )?;
        expect(
            dir,
            &tercet("admin", "status"),
            "n1: certificate \"CN=root\" (authority), valid until",
        )?;
        eventually(dir, &get("metrics"), "expiry_timestamp_seconds{role=\"intermediate\"")?;

        eventually(dir, &get("readyz"), "a certificate has expired")?;
        expect(dir, &get("metrics"), "\ntercet_health_level 3")?;
        eventually(dir, &tercet("admin", "explain"), "or an intermediate one has")?;
        expect(dir, &check, "has expired")?;
        expect(dir, &tercet("admin", "submit x"), "ok: ")?;
        expect(dir, &tercet("late", "explain"), "in TERCET_CERT, \"CN=short\" has expired")?;
        for name in ["admin", "late"] {
            expect(dir, &(tercet(name, "explain") + " | grep -c 'Start it'"), "0")?;
        }

        issue(dir, &root, "n3", "tercet-node-3")?;
        eventually(dir, &get("metrics"), "\ntercet_health_level 0")?;
        backup.await_copies(cluster)
    });
}
