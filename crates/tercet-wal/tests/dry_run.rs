//! A dry run reads what the real changes would leave, and leaves the disk alone.

use tercet_raft::Random;
use tercet_wal::{Disk, DiskFile, DryRun, MemDisk};

#[test]
fn a_file_reads_like_a_list_of_bytes() {
    for seed in 0..200 {
        let (mut random, mut disk, mut model) = (Random::new(seed), MemDisk::new(), vec![255; 40]);
        disk.create("lost/a").unwrap().write_at(&model, 0).unwrap();
        let mut dry = DryRun::of(&mut disk);
        dry.rename("lost/a", "wal/b").unwrap();
        assert_eq!(
            (dry.list("lost").unwrap(), dry.list("wal").unwrap()),
            (vec![], vec!["b".to_owned()])
        );
        for step in 1..30 {
            let file = dry.open("wal/b").unwrap().unwrap();
            let [at, count] = [60, 20].map(|limit| usize::try_from(random.below(limit)).unwrap());
            if count < 3 {
                file.set_len(at as u64).unwrap();
                model.resize(at, 0);
            } else {
                file.write_at(&vec![step; count], at as u64).unwrap();
                model.resize(model.len().max(at + count), 0);
                model[at..at + count].fill(step);
            }
            let (mut found, mut buffer) = (Vec::new(), [0; 7]);
            while let count @ 1.. = file.read_at(&mut buffer, found.len() as u64).unwrap() {
                found.extend(&buffer[..count]);
            }
            assert_eq!((&found, file.len().unwrap()), (&model, model.len() as u64), "seed {seed}");
        }
        assert_eq!(disk.contents("lost/a"), Some(vec![255; 40]));
    }
}
