use tercet_wal::{CrashSurvival, MemDisk};

use super::*;

/// If the identity were read from the page cache:
///
/// 1. The sync of a new identity fails, and the node stops.
/// 2. The node starts again, finds the new identity in the cache, and acts on it.
/// 3. A power failure leaves the old identity.
#[test]
fn what_a_failed_sync_left_in_memory_is_not_believed() {
    let mut disk = MemDisk::new();
    let mut it = identity(Generation::default());
    it.state = IdentityState::Voter;
    it.store(&mut disk, 1).unwrap();
    let (before, _) = Identity::load(&mut disk).unwrap().unwrap();
    it.state = IdentityState::Quarantined;
    disk.fail_sync(1);
    it.store(&mut disk, 2).unwrap_err();
    let mut restarted = disk.after_crash(CrashSurvival::All);
    let (found, _) = Identity::load(&mut restarted).unwrap().unwrap();
    let mut unplugged = restarted.after_crash(CrashSurvival::None);
    let (left, _) = Identity::load(&mut unplugged).unwrap().unwrap();
    assert_eq!((found, left), (before.clone(), before));
}

fn identity(generation: Generation) -> Identity {
    let node = |slot| NodeId::new(slot).unwrap();
    Identity {
        cluster_id: Some(5),
        generation,
        state: IdentityState::Survivor,
        version: VERSION_FIRST,
        members: [(node(1), Incarnation(6)), (node(2), Incarnation(7))].into(),
        ..Identity::new(node(2), Incarnation(7), "demo".to_owned())
    }
}

/// Release 0.1.1 reads up to the plan, and ignores the rest.
#[test]
fn a_plan_only_adds_bytes() {
    let plain = identity(Generation::first(5));
    let plan = RecoveryPlan { learners: NodeSet::from_bits(16), ..RecoveryPlan::default() };
    let planned = Identity { plan, ..plain.clone() };
    assert!(planned.encode().starts_with(&plain.encode()));
    assert_eq!(Identity::decode(&planned.encode(), 4).unwrap(), Some(planned));
}

#[test]
fn what_is_written_is_read() {
    let survivor = NodeId::new(1).unwrap();
    let recovery = Some(Recovery { survivor, floor: LogPos::new(3, 9), digest: None });
    for generation in [
        Generation::default(),
        Generation::first(5),
        Generation { number: 4, origin: Some(5), recovery },
    ] {
        let written = identity(generation);
        assert_eq!(Identity::decode(&written.encode(), 4).unwrap(), Some(written.clone()));
        let cut = &written.encode()[..written.encode().len() - 1];
        assert_eq!(Identity::decode(cut, 4).unwrap(), None, "an identity that is cut short");
    }
}

/// Returns an identity in each of the formats that this program reads.
fn of_each_format() -> [Identity; 5] {
    let plain = identity(Generation::first(5));
    let digest = NonZeroU32::new(77);
    let recovery = Some(Recovery { survivor: plain.node, floor: LogPos::new(3, 9), digest });
    [
        Identity { migration: Migration::Due, ..plain.clone() },
        Identity { migration: Migration::Committed, ..plain.clone() },
        Identity { version: VERSION_MAX, ..plain.clone() },
        Identity { restored: digest, ..identity(Generation { recovery, ..plain.generation }) },
        plain,
    ]
}

fn image(identity: &Identity) -> Vec<u8> {
    let mut disk = MemDisk::new();
    identity.store(&mut disk, 1).unwrap();
    let mut bytes = disk.contents("identity").unwrap();
    bytes.resize(2 * COPY_BYTES, 0);
    bytes
}

/// Release 0.1.1 opens format 4 only, and 0.1.0 the formats up to 2.
#[test]
fn released_programs_open_only_what_they_understand() {
    assert_eq!(of_each_format().map(|identity| image(&identity)[5]), [2, 5, 5, 4, 4]);
}

#[test]
fn no_flipped_bit_changes_an_identity() {
    for identity in of_each_format() {
        let mut bytes = image(&identity);
        let used = HEAD_BYTES + identity.encode().len();
        for at in (0..used).chain(COPY_BYTES..COPY_BYTES + used) {
            for bit in 0..8 {
                bytes[at] ^= 1 << bit;
                let found = newest(&bytes).unwrap_or_else(|error| panic!("byte {at}: {error}"));
                assert_eq!(found, Some((identity.clone(), 1)), "bit {bit} of byte {at}");
                bytes[at] ^= 1 << bit;
            }
        }
    }
}

#[test]
fn another_format_is_refused_by_name() {
    let mut bytes = image(&identity(Generation::first(5)));
    for copy in [0, COPY_BYTES] {
        bytes[copy + 5] = 3;
    }
    let error = newest(&bytes).unwrap_err().to_string();
    assert!(error.contains("has format 3") && !error.contains("move"), "{error}");
}

/// A crash may have left only one copy with the higher version.
#[test]
fn a_newer_version_in_one_copy_is_refused() {
    let known = identity(Generation::first(5));
    let mut bytes = image(&Identity { version: VERSION_MAX + 1, ..known.clone() });
    bytes[COPY_BYTES..].copy_from_slice(&image(&known)[COPY_BYTES..]);
    assert!(
        matches!(newest(&bytes), Err(IdentityError::Newer { found }) if found == VERSION_MAX + 1)
    );
}

#[test]
fn format_1_is_of_the_first_generation() {
    let known = identity(Generation::first(5));
    let body = known.encode();
    let found = Identity::decode(&body[..body.len() - 43], 1).unwrap();
    assert_eq!(found, Some(Identity { migration: Migration::Due, ..known }));
}
