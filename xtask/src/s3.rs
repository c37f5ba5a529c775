//! `cargo xtask s3`: backups in a mock of S3 and in a bucket of SeaweedFS, both on loopback.

use std::process::Command;

use crate::{cargo, exists, find, skipped, step, target};

/// Returns why the check cannot run here, if there is a reason.
pub(crate) fn obstacle() -> Option<String> {
    let why = "it needs `weed` of SeaweedFS, or micromamba to install it";
    (!exists("weed") && !exists("micromamba")).then(|| why.to_owned())
}

pub(crate) fn run() -> anyhow::Result<()> {
    let mock = ["test", "--locked", "--features=tercet/s3", "--lib", "tests::s3::"];
    step("faults of S3", &mut cargo(&mock))?;
    if let Some(why) = obstacle() {
        return skipped::add("backups in S3", &why);
    }
    let prefix = std::path::absolute(target().join("seaweedfs"))?;
    let weed = find("weed").unwrap_or_else(|| prefix.join("bin/weed"));
    if !weed.is_file() {
        let mut create = Command::new("micromamba");
        create.args(["create", "--yes", "--quiet", "--channel=conda-forge", "--prefix"]);
        step("SeaweedFS", create.arg(prefix).arg("seaweedfs"))?;
    }
    let mut test = cargo(&["test", "--locked", "--features=tercet/s3", "--test=s3"]);
    step("backups in S3", test.env("TERCET_WEED", weed))
}
