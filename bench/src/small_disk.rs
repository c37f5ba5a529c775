//! A small disk for one node. Mounting it needs root.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::ensure;

/// A file system with ext4 in a file. It is unmounted when this is dropped.
pub(crate) struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Mounts one at a path. Its image has the same name, with the extension `img`.
    pub(crate) fn at(path: &Path, bytes: u64) -> anyhow::Result<Self> {
        let image = path.with_extension("img");
        File::create(&image)?.set_len(bytes)?;
        std::fs::create_dir_all(path)?;
        let made = Command::new("mkfs.ext4").args(["-q", "-m0"]).arg(&image).status()?.success()
            && Command::new("mount").arg("-oloop").arg(&image).arg(path).status()?.success();
        ensure!(made, "a small disk cannot be mounted: be root");
        Ok(Self(path.to_owned()))
    }

    pub(crate) fn free_bytes(&self) -> anyhow::Result<u64> {
        let space = rustix::fs::statvfs(&self.0)?;
        Ok(space.f_bavail * space.f_frsize)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}
