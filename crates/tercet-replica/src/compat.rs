//! The entries and keys of release 0.1.0, in today's form.
//!
//! That release named each request by 16 bytes. A migrated entry has them as a key of 32 hex
//! digits, under a client's name of its own. So these keys never meet a key that a user chose
//! later.

use std::sync::{Arc, LazyLock};

use tercet_streams::format::{is_valid, plain};
use tercet_streams::{ClientName, RecordsError};
use tercet_wal::{Entry, EntryHeader};

use crate::content::KIND_RECORDS;
use crate::request::RequestId;

/// The client of all migrated requests.
pub(crate) static CLIENT: LazyLock<ClientName> = LazyLock::new(|| ClientName::own("71271f5"));
/// The most requests that the release remembered. All its requests had keys, so ten minutes of them
/// could fill the table.
pub(crate) const KEYS_MAX: usize = 1 << 18;

/// Returns the key of a migrated request.
pub(crate) fn key_of(id: u128) -> Arc<str> {
    format!("{id:032x}").into()
}

/// Returns the id that release 0.1.0 made of a key: 32 hex digits or a UUID as they are, and any
/// other text as a hash in the form of a UUID of version 8.
pub fn request_id_of_key(key: &str) -> u128 {
    let hex = key.replace('-', "");
    let is_uuid = key.len() == 36 && [8, 13, 18, 23].iter().all(|at| key.as_bytes()[*at] == b'-');
    if (key.len() == 32 || is_uuid)
        && hex.len() == 32
        && let Ok(id) = u128::from_str_radix(&hex, 16)
    {
        return id;
    }
    // FNV-1a with 128 bits.
    let hash = key.bytes().fold(0x6c62_272e_07bb_0142_62b8_2175_6295_c58d_u128, |hash, byte| {
        (hash ^ u128::from(byte)).wrapping_mul(0x0000_0000_0100_0000_0000_0000_0000_013b)
    });
    // A UUID has its version in bits 76 to 79, and its variant in bits 62 and 63.
    hash & !(0xf << 76) & !(0b11 << 62) | (8 << 76) | (0b10 << 62)
}

/// Returns an entry of release 0.1.0 in today's form. The result depends on nothing else, so all
/// nodes get the same bytes.
///
/// # Errors
/// Returns [`RecordsError`] if the body does not match the header.
pub fn migrated_entry(old: &Entry) -> Result<Entry, RecordsError> {
    let EntryHeader { kind, time_ms, .. } = old.header;
    if kind != KIND_RECORDS {
        return Ok(old.clone());
    }
    let error = RecordsError::of(old);
    let (id, lengths_and_values) = old.body().split_first_chunk().ok_or(error)?;
    // The time in the header was the time of day. It never fell, so it serves as log time, too.
    let label = RequestId::Key(key_of(u128::from_le_bytes(*id))).to_bytes();
    let prefix = plain::prefix(time_ms, &CLIENT, &label, std::iter::empty());
    if prefix.len() + lengths_and_values.len() > tercet_wal::ENTRY_BODY_BYTES_MAX {
        return Err(error);
    }
    let entry = Entry::new(&old.header, &[&prefix, lengths_and_values]);
    is_valid(&entry).then_some(entry).ok_or(error)
}
