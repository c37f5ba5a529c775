//! The four compressions of a batch. None makes much more than the allowed bytes before it fails.

use std::io::{Read, Write as _};

use bytes::Buf as _;
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

use super::BatchError::{self, Corrupt, TooLarge, UnknownCodec};

/// The beginning of snappy in the framing of Java's library. Two version numbers follow it.
const XERIAL: &[u8] = b"\x82SNAPPY\0";

/// Decompresses the records of a batch into `out`, which is empty. `codec` is from its attributes, and not 0.
pub(super) fn decompress(
    codec: i16,
    input: &[u8],
    mut out: Vec<u8>,
    bytes_max: usize,
) -> Result<Vec<u8>, BatchError> {
    match codec {
        1 => read_all(&mut flate2::bufread::MultiGzDecoder::new(input), &mut out, bytes_max),
        2 => snappy(input, &mut out, bytes_max),
        super::LZ4 => read_all(&mut lz4_flex::frame::FrameDecoder::new(input), &mut out, bytes_max),
        4 => zstd(input, &mut out, bytes_max),
        _ => Err(UnknownCodec),
    }?;
    if out.len() > bytes_max { Err(TooLarge) } else { Ok(out) }
}

/// Appends `plain` to `out` as a frame of LZ4.
pub(super) fn put_lz4(out: &mut Vec<u8>, plain: &[u8]) {
    let mut encoder = lz4_flex::frame::FrameEncoder::new(out);
    encoder.write_all(plain).and_then(|()| Ok(encoder.try_finish()?)).expect("memory takes all");
}

fn read_all(decoder: &mut dyn Read, out: &mut Vec<u8>, bytes_max: usize) -> Result<(), BatchError> {
    decoder.take(bytes_max as u64 + 1).read_to_end(out).map(drop).map_err(|_| Corrupt)
}

fn snappy(input: &[u8], out: &mut Vec<u8>, bytes_max: usize) -> Result<(), BatchError> {
    let mut add = |block: &[u8]| {
        let (start, size) = (out.len(), snap::raw::decompress_len(block).map_err(|_| Corrupt)?);
        if size > bytes_max - start {
            return Err(TooLarge);
        }
        out.resize(start + size, 0);
        let decompressed = snap::raw::Decoder::new().decompress(block, &mut out[start..]);
        decompressed.map(drop).map_err(|_| Corrupt)
    };
    let Some(framed) = input.strip_prefix(XERIAL) else { return add(input) };
    let mut rest = framed.get(8..).ok_or(Corrupt)?;
    while !rest.is_empty() {
        let size = rest.try_get_u32().map_err(|_| Corrupt)?;
        add(rest.split_off(..size as usize).ok_or(Corrupt)?)?;
    }
    Ok(())
}

/// The library's reader would first fill the window, whose size the client chooses.
fn zstd(mut input: &[u8], out: &mut Vec<u8>, bytes_max: usize) -> Result<(), BatchError> {
    while !input.is_empty() && out.len() <= bytes_max {
        let mut decoder = FrameDecoder::new();
        decoder.init(&mut input).map_err(|_| Corrupt)?;
        let until = BlockDecodingStrategy::UptoBytes(bytes_max - out.len() + 1);
        if !decoder.decode_blocks(&mut input, until).map_err(|_| Corrupt)? {
            return Err(TooLarge);
        }
        decoder.collect_to_writer(&mut *out).map_err(|_| Corrupt)?;
    }
    Ok(())
}
