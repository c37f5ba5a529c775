//! The benchmark `aged`, as a part of the nightly run.

use std::process::Command;

use crate::{cargo, exists, step};

pub(crate) fn obstacle() -> Option<String> {
    let is_root = Command::new("id").arg("-u").output().is_ok_and(|id| id.stdout == b"0\n");
    (!(is_root && exists("kcat") && exists("mkfs.ext4")))
        .then(|| "it needs root, kcat and mkfs.ext4".to_owned())
}

pub(crate) fn run() -> anyhow::Result<()> {
    crate::program()?;
    step(
        "an aged cluster",
        &mut cargo(&[
            "run",
            "--profile=bench",
            "--locked",
            "--quiet",
            "-p=tercet-bench",
            "--",
            "aged",
        ]),
    )
}
