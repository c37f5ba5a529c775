//! The four compressions of a batch. None makes much more than the allowed bytes before it fails.
//!
//! These decoders take more than those of some consumers, such as a second frame. So each says whether its input
//! is *portable*: framed as Kafka's own producer does it. Any other batch is stored without compression.

use std::io::{Read, Write as _};

use bytes::Buf as _;
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

use super::BatchError::{self, Corrupt, TooLarge, UnknownCodec};

/// The beginning of snappy in the framing of Java's library, and its two version numbers.
const XERIAL: (&[u8], &[u8]) = (b"\x82SNAPPY\0", &[0, 0, 0, 1, 0, 0, 0, 1]);
/// The beginning of a frame of LZ4.
const LZ4: &[u8] = &[0x04, 0x22, 0x4d, 0x18];

/// Decompresses the records of a batch into `out`, which is empty. `codec` is from its attributes, and not 0.
/// Returns whether the input is portable.
pub(super) fn decompress(
    codec: i16,
    input: &[u8],
    out: &mut Vec<u8>,
    bytes_max: usize,
) -> Result<bool, BatchError> {
    let is_portable = match codec {
        super::GZIP => gzip(input, out, bytes_max),
        2 => snappy(input, out, bytes_max),
        3 => read_all(&mut lz4_flex::frame::FrameDecoder::new(input), out, bytes_max)
            .map(|()| after_lz4_frame(input) == Some(&[])),
        4 => zstd(input, out, bytes_max),
        _ => Err(UnknownCodec),
    }?;
    if out.len() > bytes_max { Err(TooLarge) } else { Ok(is_portable) }
}

/// Appends `plain` to `out` in gzip. A faster codec would let a compaction enlarge a stream of gzip or zstd.
pub(super) fn put_gzip(out: &mut Vec<u8>, plain: &[u8]) {
    let mut encoder = flate2::write::GzEncoder::new(out, flate2::Compression::default());
    encoder.write_all(plain).and_then(|()| encoder.try_finish()).expect("memory takes all");
}

fn read_all(decoder: &mut dyn Read, out: &mut Vec<u8>, bytes_max: usize) -> Result<(), BatchError> {
    decoder.take((bytes_max - out.len()) as u64 + 1).read_to_end(out).map(drop).map_err(|_| Corrupt)
}

fn gzip(mut input: &[u8], out: &mut Vec<u8>, bytes_max: usize) -> Result<bool, BatchError> {
    let mut members = 0;
    while !input.is_empty() && out.len() <= bytes_max {
        read_all(&mut flate2::bufread::GzDecoder::new(&mut input), out, bytes_max)?;
        members += 1;
    }
    Ok(members == 1)
}

fn snappy(input: &[u8], out: &mut Vec<u8>, bytes_max: usize) -> Result<bool, BatchError> {
    let mut add = |block: &[u8]| {
        let (start, size) = (out.len(), snap::raw::decompress_len(block).map_err(|_| Corrupt)?);
        if size > bytes_max - start {
            return Err(TooLarge);
        }
        out.resize(start + size, 0);
        let decompressed = snap::raw::Decoder::new().decompress(block, &mut out[start..]);
        decompressed.map(drop).map_err(|_| Corrupt)
    };
    let Some(framed) = input.strip_prefix(XERIAL.0) else { return add(input).map(|()| true) };
    let mut rest = framed.get(XERIAL.1.len()..).ok_or(Corrupt)?;
    while !rest.is_empty() {
        let size = rest.try_get_u32().map_err(|_| Corrupt)?;
        add(rest.split_off(..size as usize).ok_or(Corrupt)?)?;
    }
    Ok(framed.starts_with(XERIAL.1))
}

/// Returns what follows a whole frame of LZ4. Java's client needs blocks that do not refer to each other.
fn after_lz4_frame(input: &[u8]) -> Option<&[u8]> {
    const INDEPENDENT: u8 = 0x20;
    const BLOCK_CHECKSUMS: u8 = 0x10;
    const CONTENT_SIZE: u8 = 0x08;
    const CONTENT_CHECKSUM: u8 = 0x04;
    let mut rest = input.strip_prefix(LZ4)?;
    let flags = rest.try_get_u8().ok().filter(|flags| flags & INDEPENDENT != 0)?;
    let bytes_if = |flag: u8, bytes: usize| if flags & flag == 0 { 0 } else { bytes };
    rest = rest.get(2 + bytes_if(CONTENT_SIZE, 8)..)?;
    while let size @ 1.. = rest.try_get_u32_le().ok()? {
        // The highest bit says that the block is not compressed.
        rest = rest.get((size & 0x7fff_ffff) as usize + bytes_if(BLOCK_CHECKSUMS, 4)..)?;
    }
    rest.get(bytes_if(CONTENT_CHECKSUM, 4)..)
}

/// The library's reader would first fill the window, whose size the client chooses.
fn zstd(mut input: &[u8], out: &mut Vec<u8>, bytes_max: usize) -> Result<bool, BatchError> {
    let (mut frames, mut is_true) = (0, false);
    while !input.is_empty() && out.len() <= bytes_max {
        let mut decoder = FrameDecoder::new();
        decoder.init(&mut input).map_err(|_| Corrupt)?;
        let until = BlockDecodingStrategy::UptoBytes(bytes_max - out.len() + 1);
        if !decoder.decode_blocks(&mut input, until).map_err(|_| Corrupt)? {
            return Err(TooLarge);
        }
        decoder.collect_to_writer(&mut *out).map_err(|_| Corrupt)?;
        // The library leaves these two checks to its caller. A size of 0 stands for none.
        let checksum = decoder.get_checksum_from_data();
        is_true = (checksum.is_none() || checksum == decoder.get_calculated_checksum())
            && [0, out.len() as u64].contains(&decoder.content_size());
        frames += 1;
    }
    Ok(frames == 1 && is_true)
}
