//! A file of a backup, and the restore of its entries.
//!
//! An input is a byte that says whether to correct the length and the checksum, and the file.

use bytes::Bytes;
use tercet_backup::{BackupFile, History};
use tercet_raft::{NodeId, Time};
use tercet_replica::prepare::{PreparedEntry, identities, prepare};
use tercet_replica::{Replica, ReplicaConfig, RestoreError, Restoring};
use tercet_wal::{MemDisk, StoredHardState, Wal, WalOptions};

use super::{KIB, MIB, no_words};
use crate::Target;
use crate::bytes_of::{Input, put, put_checksum};

pub(super) const FILE: Target = Target {
    name: "backup_file",
    about: "a file of a backup: refused, or written again the same; a node starts from what is restored",
    run,
    seeds,
    words: no_words,
    bytes_max: 4 * KIB,
    memory_max: 16 * MIB,
};

const OPTIONS: WalOptions =
    WalOptions { segment_bytes: 0, log_id: 0, reserve_bytes: 0, tail_bytes: 0 };

fn node() -> NodeId {
    NodeId::new(1).expect("a slot")
}

fn run(input: &[u8]) {
    let mut input = Input(input);
    let (is_mended, mut bytes) = (input.u8() % 2 == 1, input.rest().to_vec());
    let length = bytes.len();
    if is_mended {
        put(&mut bytes, 12, &(length as u64).to_le_bytes());
        put_checksum(&mut bytes, 8, 12, length);
    }
    let bytes = Bytes::from(bytes);
    let Ok((file, crc)) = BackupFile::decode(bytes.clone()) else { return };
    assert_eq!(file.encode(), (bytes, crc));
    let disk = MemDisk::new();
    match restore(&disk, file) {
        Ok(()) => {}
        Err(RestoreError::Entry(_)) => return,
        Err(error) => panic!("the disk is well, but: {error}"),
    }
    let mut config = ReplicaConfig::new(node(), vec![node()], "fuzz".to_owned());
    config.wal = OPTIONS;
    let replica = Replica::open(disk, config, None, &mut || 9, Time(0)).expect("it was restored");
    assert!(replica.raft().is_some(), "a single node begins its generation at once");
}

fn restore(disk: &MemDisk, file: BackupFile) -> Result<(), RestoreError> {
    let mut log = Restoring::begin(disk.clone(), OPTIONS)?;
    file.head.iter().try_for_each(|head| log.begin_after(head))?;
    file.entries.into_iter().try_for_each(|entry| log.append(entry))?;
    let History { origin, generation, version, .. } = file.history;
    log.finish(origin, generation.max(1) + 1, version).map(drop)
}

fn seeds() -> Vec<Vec<u8>> {
    let mut disk = MemDisk::new();
    let log = ["1", "two"].map(|value| PreparedEntry { term: 1, value: Some(value.into()) });
    let identity = &identities("fuzz", &[node()], 1)[0];
    prepare(&mut disk, identity, StoredHardState { term: 1, vote: None }, &log, OPTIONS)
        .expect("a log");
    let (wal, _) = Wal::open(&mut disk, OPTIONS).expect("it was just written");
    let entries = wal.read(1, 2, u64::MAX).expect("it was just written");
    let history =
        History { name: "fuzz".to_owned(), origin: 1, cluster_id: 1, generation: 1, version: 1 };
    let (bytes, _) = BackupFile { number: 1, previous: 0, history, head: None, entries }.encode();
    [0, 1].map(|mended| [&[mended], &bytes[..]].concat()).to_vec()
}
