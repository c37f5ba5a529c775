//! Helpers of several targets: reading parts of an input, correcting checksums, and random bytes.

use crc32c::{crc32c, crc32c_append};

/// The length of an entry's header, in bytes (docs/internals/wal-format.md).
pub(crate) const ENTRY_HEADER: usize = 48;

/// The rest of an input. Reads past its end return fewer bytes, or zeros.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Input<'a>(pub(crate) &'a [u8]);

impl<'a> Input<'a> {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn take(&mut self, length: usize) -> &'a [u8] {
        let (head, rest) = self.0.split_at(length.min(self.0.len()));
        self.0 = rest;
        head
    }

    pub(crate) fn u8(&mut self) -> u8 {
        self.take(1).first().copied().unwrap_or(0)
    }

    pub(crate) fn u16(&mut self) -> u16 {
        u16::from_le_bytes([self.u8(), self.u8()])
    }

    pub(crate) fn rest(&mut self) -> &'a [u8] {
        self.take(usize::MAX)
    }
}

pub(crate) fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(bytes.get(at..at + 4)?.try_into().ok()?))
}

/// Copies `part` to `at`, as far as it fits.
pub(crate) fn put(bytes: &mut [u8], at: usize, part: &[u8]) {
    if let Some(to) = bytes.get_mut(at..) {
        let n = part.len().min(to.len());
        to[..n].copy_from_slice(&part[..n]);
    }
}

/// Writes the checksum of `from..to` at `at`, if that range exists.
pub(crate) fn put_checksum(bytes: &mut [u8], at: usize, from: usize, to: usize) {
    if from <= to
        && let Some(covered) = bytes.get(from..to)
    {
        let crc = crc32c(covered).to_le_bytes();
        put(bytes, at, &crc);
    }
}

/// Turns these bytes into valid entries, with correct lengths and checksums. Bytes at the end that
/// are too few for an entry do not change.
pub(crate) fn mend_entries(bytes: &mut [u8], count_max: usize) {
    let mut at = 0;
    for _ in 0..count_max {
        let Some(body) = u32_at(bytes, at + 4) else { return };
        if bytes.len() - at < ENTRY_HEADER {
            return;
        }
        let end = (at + ENTRY_HEADER).saturating_add(body as usize).min(bytes.len());
        let length = u32::try_from(end - at - ENTRY_HEADER).expect("inputs are short");
        put(bytes, at + 4, &length.to_le_bytes());
        put_checksum(bytes, at, at + 4, end);
        at = end;
    }
}

/// The length of the header of a frame between nodes, in bytes (docs/internals/protocol.md).
const LINK_HEAD: usize = 16;

/// Returns a valid frame between nodes, with correct lengths and checksum.
pub(crate) fn link_frame(kind: u8, message: &[u8], entries: &[u8]) -> Vec<u8> {
    let length = |part: &[u8]| u32::try_from(part.len()).expect("inputs are short").to_le_bytes();
    let front = [0x43, 0x54, 1, kind];
    let rest = [&length(message)[..], &length(entries), message].concat();
    let crc = crc32c_append(crc32c(&front), &rest);
    [&front[..], &crc.to_le_bytes(), &rest, entries].concat()
}

/// Returns the bytes of a connection between nodes.
///
/// An input that begins with `!` is used without changes. Any other input is a list of frames: the
/// kind, the length of the message, the length of the entries, and then both. Lengths and checksums
/// of entries are corrected unless the highest bit of the kind is set.
pub(crate) fn link_stream(input: &[u8]) -> Vec<u8> {
    if let Some(raw) = input.strip_prefix(b"!") {
        return raw.to_vec();
    }
    let mut input = Input(input);
    let mut stream = Vec::new();
    while !input.is_empty() {
        let (kind, message, entries) = (input.u8(), input.u16(), input.u16());
        let message = input.take(message.into());
        let mut entries = input.take(entries.into()).to_vec();
        if kind < 0x80 {
            mend_entries(&mut entries, usize::MAX);
        }
        stream.extend(link_frame(kind & 0x7f, message, &entries));
    }
    stream
}

/// Returns the input from which [`link_stream`] makes these frames.
pub(crate) fn link_input(frames: &[Vec<u8>]) -> Vec<u8> {
    let mut input = Vec::new();
    for frame in frames {
        let length = |at| u32_at(frame, at).expect("a frame has a head") as usize;
        let (message, entries) = (length(8), length(12));
        let short = |n: usize| u16::try_from(n).expect("seeds are short").to_le_bytes();
        input.push(frame[3]);
        input.extend(short(message));
        input.extend(short(entries));
        input.extend(&frame[LINK_HEAD..]);
    }
    input
}

/// Returns random bytes.
pub(crate) fn noise(seed: u64, length: usize) -> Vec<u8> {
    let mut random = tercet_raft::Random::new(seed);
    let mut bytes: Vec<u8> =
        (0..length.div_ceil(8)).flat_map(|_| random.next().to_le_bytes()).collect();
    bytes.truncate(length);
    bytes
}
