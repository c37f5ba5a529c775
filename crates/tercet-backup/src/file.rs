//! One file of a backup. docs/operate/backups.md specifies it.
//!
//! ```text
//! ┌───────┬────────┬────────┬────────┬────────┬──────────┬─────────┬──────┬──────┬─────────┐
//! │ magic │ crc32c │ length │ format │ number │ previous │ history │ name │ head │ entries │
//! └───────┴────────┴────────┴────────┴────────┴──────────┴─────────┴──────┴──────┴─────────┘
//! ```

use bytes::{Buf as _, BufMut as _, Bytes};
use tercet_client::v1;
use tercet_replica::{VERSION_FIRST, VERSION_MAX};
use tercet_wal::Entry;

const MAGIC: &[u8; 8] = b"TCTBACK\n";
const FORMAT: u32 = 1;
/// The offset from which the checksum counts.
const CHECKED_FROM: usize = 12;
/// The length of the longest file: a head, a full file and the longest entry fit.
pub(crate) const FILE_BYTES_MAX: u64 = 128 << 20;

/// The generation of a cluster from which entries were copied.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct History {
    /// The cluster's name.
    pub name: String,
    /// The id of the cluster's first generation.
    pub origin: u128,
    /// The id of this generation. It alone tells two histories apart.
    pub cluster_id: u128,
    /// The number of this generation.
    pub generation: u64,
    /// The version of the cluster. It may rise from one file to the next.
    pub version: u32,
}

impl History {
    pub(crate) fn of(sent: v1::History) -> Option<Self> {
        let id = |hex: &str| u128::from_str_radix(hex, 16).ok();
        Some(Self {
            origin: id(&sent.origin_id)?,
            cluster_id: id(&sent.cluster_id)?,
            generation: sent.generation,
            version: sent.cluster_version,
            name: Some(sent.cluster_name).filter(|name| name.len() <= usize::from(u8::MAX))?,
        })
    }
}

impl std::fmt::Display for History {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { name, origin, generation, .. } = self;
        write!(f, "generation {generation} of the cluster {name:?} ({origin:032x})")
    }
}

/// The content of a file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BackupFile {
    /// The number of the file, from 1.
    pub number: u64,
    /// The checksum of the file before it, or 0.
    pub previous: u32,
    /// The log that the entries are from.
    pub history: History,
    /// The entry that trimmed those before `entries`, if the earlier files lack some of them.
    pub head: Option<Entry>,
    /// Consecutive entries.
    pub entries: Vec<Entry>,
}

/// The reason why bytes are no file of a backup.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FileError {
    /// It has fewer bytes than it says.
    #[error("the file is cut short")]
    Cut,
    /// A checksum or a field is wrong.
    #[error("the file is corrupt")]
    Corrupt,
    /// It has a format, or is of a cluster's version, that this program does not know.
    #[error("the file needs a newer program")]
    Newer,
}

impl BackupFile {
    /// Returns the bytes of the file, and their checksum.
    ///
    /// # Panics
    /// Panics if the cluster's name is longer than 255 bytes.
    pub fn encode(&self) -> (Bytes, u32) {
        let Self { number, previous, history, head, entries } = self;
        let frames = || head.iter().chain(entries).map(|entry| &entry.frame[..]);
        let mut out = Vec::with_capacity(512 + frames().map(<[u8]>::len).sum::<usize>());
        out.put_slice(MAGIC);
        out.put_bytes(0, 4 + 8);
        out.put_u32_le(FORMAT);
        out.put_u64_le(*number);
        out.put_u32_le(*previous);
        out.put_u128_le(history.origin);
        out.put_u128_le(history.cluster_id);
        out.put_u64_le(history.generation);
        out.put_u32_le(history.version);
        out.put_u8(u8::try_from(history.name.len()).expect("a name is short"));
        out.put_slice(history.name.as_bytes());
        out.put_u8(u8::from(head.is_some()));
        frames().for_each(|frame| out.put_slice(frame));
        let length = out.len() as u64;
        out[CHECKED_FROM..CHECKED_FROM + 8].copy_from_slice(&length.to_le_bytes());
        let crc = crc32c::crc32c(&out[CHECKED_FROM..]);
        out[MAGIC.len()..CHECKED_FROM].copy_from_slice(&crc.to_le_bytes());
        (out.into(), crc)
    }

    /// Decodes and verifies a file. Also returns its checksum.
    ///
    /// # Errors
    /// Returns what is wrong with the bytes.
    pub fn decode(bytes: Bytes) -> Result<(Self, u32), FileError> {
        if !bytes.starts_with(MAGIC) {
            return Err(if MAGIC.starts_with(&bytes) {
                FileError::Cut
            } else {
                FileError::Corrupt
            });
        }
        let mut rest = bytes.slice(MAGIC.len()..);
        let (Ok(crc), Ok(length)) = (rest.try_get_u32_le(), rest.try_get_u64_le()) else {
            return Err(FileError::Cut);
        };
        if length != bytes.len() as u64 || crc != crc32c::crc32c(&bytes[CHECKED_FROM..]) {
            let is_cut = (bytes.len() as u64 + 1..=FILE_BYTES_MAX).contains(&length);
            return Err(if is_cut { FileError::Cut } else { FileError::Corrupt });
        }
        if rest.try_get_u32_le().map_err(|_| FileError::Corrupt)? != FORMAT {
            return Err(FileError::Newer);
        }
        let file = Self::decode_fields(rest).ok_or(FileError::Corrupt)?;
        if file.history.version > VERSION_MAX {
            return Err(FileError::Newer);
        }
        Ok((file, crc))
    }

    fn decode_fields(mut rest: Bytes) -> Option<Self> {
        let (number, previous) = (rest.try_get_u64_le().ok()?, rest.try_get_u32_le().ok()?);
        let (origin, cluster_id) = (rest.try_get_u128_le().ok()?, rest.try_get_u128_le().ok()?);
        let generation = rest.try_get_u64_le().ok().filter(|number| *number < u64::MAX)?;
        let version = rest.try_get_u32_le().ok().filter(|version| *version >= VERSION_FIRST)?;
        let length = usize::from(rest.try_get_u8().ok()?);
        let name = std::str::from_utf8(rest.get(..length)?).ok()?.to_owned();
        rest.advance(length);
        let head = match rest.try_get_u8().ok()? {
            0 => None,
            1 => Some(Entry::split_first(&mut rest).ok()?),
            _ => return None,
        };
        let entries = split_entries(rest)?;
        let history = History { name, origin, cluster_id, generation, version };
        (head.is_some() || !entries.is_empty()).then_some(Self {
            number,
            previous,
            history,
            head,
            entries,
        })
    }
}

/// Decodes and verifies consecutive entries.
pub(crate) fn split_entries(mut frames: Bytes) -> Option<Vec<Entry>> {
    std::iter::from_fn(|| (!frames.is_empty()).then(|| Entry::split_first(&mut frames).ok()))
        .collect()
}
