//! The four compressions of a batch. None makes much more than the allowed bytes before it fails, and the work of
//! each is linear in its input and output.
//!
//! These decoders take more than those of some consumers, such as a second frame. So each says whether its input
//! is *portable*: framed as Kafka's own producer does it. Any other batch is stored without compression.

use std::io::{self, Read as _, Write as _};

use bytes::Buf as _;
use flate2::bufread::GzDecoder;
use lz4_flex::frame::{BlockSize, FrameEncoder, FrameInfo};
use miniz_oxide::inflate::stream::{InflateState, inflate};
use miniz_oxide::{DataFormat, MZFlush};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

use super::BatchError::{self, Corrupt, Padded, TooLarge, UnknownCodec};
use super::{GZIP, is_padded, lz4};

const SNAPPY: i16 = 2;
const LZ4: i16 = 3;
const ZSTD: i16 = 4;
/// The beginning of snappy in the framing of Java's library, and its two version numbers.
const XERIAL: (&[u8], &[u8]) = (b"\x82SNAPPY\0", &[0, 0, 0, 1, 0, 0, 0, 1]);
/// The most bytes that one byte of snappy stands for.
const SNAPPY_RATIO_MAX: usize = 22;
/// Each block of zstd may bring new tables, which every read would build. So a frame stays compressed only if its
/// blocks have this many bytes on average.
const ZSTD_BLOCK_BYTES_MIN: usize = 64;

/// Decompresses the records of a batch into `out`, which is empty. `codec` is from its attributes, and not 0.
/// Returns whether the input is portable.
pub(super) fn decompress(
    codec: i16,
    input: &[u8],
    out: &mut Vec<u8>,
    bytes_max: usize,
) -> Result<bool, BatchError> {
    // Each of these moves one frame from the input to `out`, and says whether it is portable.
    let decode_frame = match codec {
        GZIP => gzip,
        SNAPPY => snappy,
        LZ4 => lz4::frame,
        ZSTD => zstd,
        _ => return Err(UnknownCodec),
    };
    let mut rest = input;
    let mut is_portable = false;
    while !rest.is_empty() {
        let consumed = input.len() - rest.len();
        // Refuse input that is far longer than what it has yielded. This cannot happen at the first
        // frame, and a stored batch has only one. So it never refuses a read.
        if is_padded(consumed, out.len()) {
            return Err(Padded);
        }
        is_portable = decode_frame(&mut rest, out, bytes_max)? && consumed == 0;
        if out.len() > bytes_max {
            return Err(TooLarge);
        }
    }
    Ok(is_portable)
}

/// Decompresses a stored batch that is invalid in a way that release 0.3.0 accepted: gzip that refers to bytes
/// before its beginning, or LZ4 with corrupt bytes after an empty block.
pub(super) fn decompress_leniently(
    codec: i16,
    input: &[u8],
    plain_bytes: usize,
) -> Option<Vec<u8>> {
    let mut out = vec![0; plain_bytes];
    let is_complete = match codec {
        GZIP => {
            let after_header = GzDecoder::new(input).into_inner();
            let mut state = InflateState::new_boxed(DataFormat::Raw);
            inflate(&mut state, after_header, &mut out, MZFlush::None).bytes_written == plain_bytes
        }
        LZ4 => lz4_flex::frame::FrameDecoder::new(input).read_exact(&mut out).is_ok(),
        _ => false,
    };
    is_complete.then_some(out)
}

/// Appends `plain` to `out` as one portable frame, at the default level of the codec.
pub(super) fn compress(codec: i16, plain: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
    match codec {
        GZIP => {
            let mut encoder = flate2::write::GzEncoder::new(out, flate2::Compression::default());
            encoder.write_all(plain)?;
            encoder.try_finish()
        }
        SNAPPY => out.write_all(&snap::raw::Encoder::new().compress_vec(plain)?),
        LZ4 => {
            // Blocks share nothing, so larger ones are better for similar records.
            let size = if plain.len() > 256 << 10 { BlockSize::Max4MB } else { BlockSize::Auto };
            let mut encoder = FrameEncoder::with_frame_info(FrameInfo::new().block_size(size), out);
            encoder.write_all(plain)?;
            Ok(encoder.try_finish()?)
        }
        // The encoder of ruzstd finds no match across blocks of 128 KiB.
        ZSTD => out.write_all(&zstd::bulk::compress(plain, zstd::DEFAULT_COMPRESSION_LEVEL)?),
        _ => Err(io::Error::other(UnknownCodec)),
    }
}

fn gzip(rest: &mut &[u8], out: &mut Vec<u8>, bytes_max: usize) -> Result<bool, BatchError> {
    let room = (bytes_max - out.len()) as u64;
    // One byte more than the room lets the caller see that the limit is exceeded.
    GzDecoder::new(rest).take(room + 1).read_to_end(out).map(|_| true).map_err(|_| Corrupt)
}

/// Decodes one bare block of snappy, or a series of blocks in the framing of Java's library.
fn snappy(rest: &mut &[u8], out: &mut Vec<u8>, bytes_max: usize) -> Result<bool, BatchError> {
    let mut add = |block: &[u8]| {
        let start = out.len();
        let size = snap::raw::decompress_len(block).map_err(|_| Corrupt)?;
        if size > bytes_max - start {
            return Err(TooLarge);
        }
        out.resize(start + size.min(SNAPPY_RATIO_MAX * block.len()), 0);
        let decompressed = snap::raw::Decoder::new().decompress(block, &mut out[start..]);
        decompressed.map(drop).map_err(|_| Corrupt)
    };
    let Some(framed) = rest.strip_prefix(XERIAL.0) else {
        return add(std::mem::take(rest)).map(|()| true);
    };
    *rest = framed.get(XERIAL.1.len()..).ok_or(Corrupt)?;
    while !rest.is_empty() && !rest.starts_with(XERIAL.0) {
        let size = rest.try_get_u32().map_err(|_| Corrupt)?;
        add(rest.split_off(..size as usize).ok_or(Corrupt)?)?;
    }
    Ok(framed.starts_with(XERIAL.1))
}

/// Decodes one frame of zstd, by blocks. The library's reader would first fill the window, whose
/// size the client chooses.
fn zstd(rest: &mut &[u8], out: &mut Vec<u8>, bytes_max: usize) -> Result<bool, BatchError> {
    let mut decoder = FrameDecoder::new();
    decoder.init(&mut *rest).map_err(|_| Corrupt)?;
    let until = BlockDecodingStrategy::UptoBytes(bytes_max - out.len() + 1);
    if !decoder.decode_blocks(rest, until).map_err(|_| Corrupt)? {
        return Err(TooLarge);
    }
    let bytes = decoder.collect_to_writer(out).map_err(|_| Corrupt)?;
    // The library leaves the checksum and the size to its caller. A size of 0 stands for none.
    let checksum = decoder.get_checksum_from_data();
    if checksum.is_some() && checksum != decoder.get_calculated_checksum() {
        return Err(Corrupt);
    }
    Ok([0, bytes as u64].contains(&decoder.content_size())
        && decoder.blocks_decoded() <= 2 + bytes / ZSTD_BLOCK_BYTES_MIN)
}

#[cfg(test)]
mod tests {
    use super::super::{BatchHead, HEAD_BYTES, VERSION};
    use super::*;

    #[test]
    fn stored_batches_are_read_although_a_producer_could_not_send_them() {
        let plain = [0; 3];
        let [gzip, lz4] = [GZIP, LZ4].map(|codec| {
            let mut out = Vec::new();
            compress(codec, &plain, &mut out).map(|()| out).unwrap()
        });
        let header = &gzip[..10];
        let trailer = &gzip[gzip.len() - 8..];
        let (blocks, end) = lz4.split_at(lz4.len() - 4);
        for (what, attributes, parts) in [
            ("empty blocks", GZIP, [header, &[2, 8, 0x20, 0x80, 0].repeat(20_000), &gzip[10..]]),
            ("a match before the beginning", GZIP, [header, &[3, 2, 0], trailer]),
            (
                "an empty and a corrupt block",
                LZ4,
                [blocks, &[1, 0, 0, 0, 0, 1, 0, 0, 0, 0xff], end],
            ),
        ] {
            let batch = [vec![VERSION; HEAD_BYTES], parts.concat()].concat();
            let head = BatchHead { attributes, ..BatchHead::of(&batch).unwrap() };
            assert_eq!(head.stored_records(&batch.into(), plain.len()).expect(what), plain[..]);
        }
    }
}
