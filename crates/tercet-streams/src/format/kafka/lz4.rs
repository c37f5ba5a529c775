//! Reads a frame of LZ4. The library's reader zeroes the largest block that the frame allows, which is 4 MiB
//! for each small batch of some Go clients. So the library decodes only the blocks here.
//!
//! ```text
//! frame = magic, flags u8, block size u8, [ content size u64 ], checksum u8, { block }, 0 u32, [ checksum u32 ]
//! block = length u32, bytes, [ checksum u32 ]
//! ```

use bytes::Buf as _;
use lz4_flex::block::{DecompressError, decompress_into, decompress_into_with_dict};
use twox_hash::XxHash32;

use super::BatchError::{self, Corrupt, TooLarge};

const MAGIC: &[u8] = &[0x04, 0x22, 0x4d, 0x18];
/// A frame of the legacy format has only blocks, of up to 8 MiB, and ends with the input.
const LEGACY_MAGIC: &[u8] = &[0x02, 0x21, 0x4c, 0x18];
const VERSION: u8 = 0x40;
const INDEPENDENT: u8 = 0x20;
const BLOCK_CHECKSUMS: u8 = 0x10;
const CONTENT_SIZE: u8 = 0x08;
const CONTENT_CHECKSUM: u8 = 0x04;
/// The bit in the length of a block that is not compressed.
const RAW: u32 = 1 << 31;
/// The buffer for a block begins at so many times its length, and grows by that factor.
const GROWTH: usize = 16;

/// The fields of a frame before its blocks.
struct Lz4Descriptor {
    is_legacy: bool,
    flags: u8,
    block_max: usize,
    content_size: Option<u64>,
}

impl Lz4Descriptor {
    fn decode(rest: &mut &[u8]) -> Option<Self> {
        let magic = rest.split_off(..MAGIC.len())?;
        let all = *rest;
        if magic == LEGACY_MAGIC {
            let flags = INDEPENDENT;
            let block_max = 8 << 20;
            return Some(Self { is_legacy: true, flags, block_max, content_size: None });
        }
        let flags = rest.try_get_u8().ok()?;
        let size = rest.try_get_u8().ok()?;
        let content_size =
            if flags & CONTENT_SIZE == 0 { None } else { Some(rest.try_get_u64_le().ok()?) };
        // The format takes the second byte of the hash of these fields.
        let checksum = XxHash32::oneshot(0, &all[..all.len() - rest.len()]).to_le_bytes()[1];
        let is_valid = magic == MAGIC
            && flags & !(INDEPENDENT | BLOCK_CHECKSUMS | CONTENT_SIZE | CONTENT_CHECKSUM)
                == VERSION
            && matches!(size, 0x40 | 0x50 | 0x60 | 0x70)
            && rest.try_get_u8() == Ok(checksum);
        is_valid.then(|| Self {
            is_legacy: false,
            flags,
            // The four sizes stand for 64 KiB, 256 KiB, 1 MiB and 4 MiB.
            block_max: 256 << (size >> 3),
            content_size,
        })
    }
}

/// Decompresses one frame from `rest` to `out`. Returns whether it is *portable*, which means that
/// all of Kafka's clients can read it.
pub(super) fn frame(
    rest: &mut &[u8],
    out: &mut Vec<u8>,
    bytes_max: usize,
) -> Result<bool, BatchError> {
    let Lz4Descriptor { is_legacy, flags, block_max, content_size } =
        Lz4Descriptor::decode(rest).ok_or(Corrupt)?;
    // Takes the checksum of `bytes` from `rest` and compares it, if the frame has this flag.
    let check = |flag: u8, bytes: &[u8], rest: &mut &[u8]| {
        let matches = flags & flag == 0 || rest.try_get_u32_le() == Ok(XxHash32::oneshot(0, bytes));
        matches.then_some(()).ok_or(Corrupt)
    };
    let start = out.len();
    let is_linked = flags & INDEPENDENT == 0;
    // Java's client needs blocks that do not refer to each other.
    let mut is_portable = !is_legacy && !is_linked;
    while !(is_legacy && rest.is_empty())
        && let length @ 1.. = rest.try_get_u32_le().map_err(|_| Corrupt)?
    {
        let block = rest.split_off(..(length & !RAW) as usize).ok_or(Corrupt)?;
        if block.len() > block_max {
            return Err(Corrupt);
        }
        let before = out.len();
        check(BLOCK_CHECKSUMS, block, rest)?;
        if length & RAW == 0 {
            put_block(out, block, is_linked.then_some(start), block_max)?;
        } else {
            out.extend_from_slice(block);
        }
        if out.len() > bytes_max {
            return Err(TooLarge);
        }
        // Some readers stop at an empty block.
        is_portable &= out.len() > before;
    }
    check(CONTENT_CHECKSUM, &out[start..], rest)?;
    if content_size.is_some_and(|size| size != (out.len() - start) as u64) {
        return Err(Corrupt);
    }
    // Trailing bytes that begin no frame are ignored.
    if !rest.is_empty() && !rest.starts_with(MAGIC) {
        *rest = &[];
        is_portable = false;
    }
    Ok(is_portable)
}

/// Decompresses a block, which may refer to the bytes of `out` from `window_at` on.
fn put_block(
    out: &mut Vec<u8>,
    block: &[u8],
    window_at: Option<usize>,
    block_max: usize,
) -> Result<(), BatchError> {
    let start = out.len();
    let mut room = block.len();
    loop {
        room = (room * GROWTH).min(block_max);
        out.resize(start + room, 0);
        let (before, free) = out.split_at_mut(start);
        let written = match window_at {
            Some(at) => decompress_into_with_dict(block, free, &before[at..]),
            None => decompress_into(block, free),
        };
        if room == block_max || !matches!(written, Err(DecompressError::OutputTooSmall { .. })) {
            out.truncate(start + written.map_err(|_| Corrupt)?);
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};

    use lz4_flex::frame::{BlockMode, BlockSize, FrameDecoder, FrameEncoder, FrameInfo};
    use tercet_raft::Random;

    use super::*;

    fn encoded(info: FrameInfo, plain: &[u8], block_bytes: usize) -> Vec<u8> {
        let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
        for block in plain.chunks(block_bytes) {
            encoder.write_all(block).and_then(|()| encoder.flush()).unwrap();
        }
        encoder.finish().unwrap()
    }

    #[test]
    fn the_buffer_does_not_depend_on_the_block_size_that_a_frame_names() {
        let plain = b"a small batch ".repeat(20);
        let [small, large] = [BlockSize::Max64KB, BlockSize::Max4MB].map(|size| {
            let input = encoded(FrameInfo::new().block_size(size), &plain, 999);
            let mut out = Vec::new();
            assert_eq!((frame(&mut &input[..], &mut out, 8 << 20), &out), (Ok(true), &plain));
            out.capacity()
        });
        assert!(small == large && large < 1_000, "{small} and {large} bytes");
    }

    #[test]
    fn intact_and_corrupt_frames_are_read_as_by_the_library() {
        for seed in 0..1_000 {
            let mut random = Random::new(seed);
            let mut below = |end: usize| usize::try_from(random.below(end as u64)).unwrap();
            let run_max = 1 << below(10);
            let runs = (0..40).flat_map(|_| vec![b"abcd"[below(4)]; 1 + below(run_max)]);
            let plain = Vec::from_iter(runs);
            let info = FrameInfo::new()
                .block_mode([BlockMode::Linked, BlockMode::Independent][below(2)])
                .block_checksums(below(2) == 0)
                .content_checksum(below(2) == 0)
                .content_size((below(2) == 0).then_some(plain.len() as u64));
            let mut input = encoded(info, &plain, 1 + below(plain.len()));
            let ours = |mut input: &[u8]| {
                let mut out = Vec::new();
                frame(&mut input, &mut out, 1 << 20).ok().map(|_| out)
            };
            assert_eq!(ours(&input), Some(plain), "seed {seed}");
            let at = below(input.len());
            let mut theirs = Vec::new();
            input[at] ^= 1 << below(8);
            let read = FrameDecoder::new(&input[..]).read_to_end(&mut theirs);
            assert_eq!(ours(&input), read.ok().map(|_| theirs), "seed {seed}");
        }
    }
}
