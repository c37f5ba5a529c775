//! The four compressions of a batch. None makes much more than the allowed bytes before it fails.

use std::io::Read;

use bytes::Buf as _;
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

/// The beginning of snappy in the framing of Java's library. Two version numbers follow it.
const XERIAL: &[u8] = b"\x82SNAPPY\0";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Failure {
    UnknownCodec,
    Corrupt,
    TooLarge,
}

/// Decompresses the records of a batch. `codec` is from its attributes, and not 0.
pub(crate) fn decompress(codec: i16, input: &[u8], bytes_max: usize) -> Result<Vec<u8>, Failure> {
    let out = match codec {
        1 => read_all(&mut flate2::bufread::MultiGzDecoder::new(input), bytes_max),
        2 => snappy(input, bytes_max),
        3 => read_all(&mut lz4_flex::frame::FrameDecoder::new(input), bytes_max),
        4 => zstd(input, bytes_max),
        _ => Err(Failure::UnknownCodec),
    }?;
    if out.len() > bytes_max { Err(Failure::TooLarge) } else { Ok(out) }
}

fn read_all(decoder: &mut dyn Read, bytes_max: usize) -> Result<Vec<u8>, Failure> {
    let mut out = Vec::new();
    decoder.take(bytes_max as u64 + 1).read_to_end(&mut out).map_err(|_| Failure::Corrupt)?;
    Ok(out)
}

fn snappy(input: &[u8], bytes_max: usize) -> Result<Vec<u8>, Failure> {
    let mut out = Vec::new();
    let mut add = |block: &[u8]| {
        let (start, size) =
            (out.len(), snap::raw::decompress_len(block).map_err(|_| Failure::Corrupt)?);
        if size > bytes_max - start {
            return Err(Failure::TooLarge);
        }
        out.resize(start + size, 0);
        snap::raw::Decoder::new().decompress(block, &mut out[start..]).map_err(|_| Failure::Corrupt)
    };
    let Some(framed) = input.strip_prefix(XERIAL) else { return add(input).map(|_| out) };
    let mut rest = framed.get(8..).ok_or(Failure::Corrupt)?;
    while !rest.is_empty() {
        let size = rest.try_get_u32().map_err(|_| Failure::Corrupt)?;
        add(rest.split_off(..size as usize).ok_or(Failure::Corrupt)?)?;
    }
    Ok(out)
}

/// The library's reader would first fill the window, whose size the client chooses.
fn zstd(mut input: &[u8], bytes_max: usize) -> Result<Vec<u8>, Failure> {
    let mut out = Vec::new();
    while !input.is_empty() && out.len() <= bytes_max {
        let mut decoder = FrameDecoder::new();
        decoder.init(&mut input).map_err(|_| Failure::Corrupt)?;
        let until = BlockDecodingStrategy::UptoBytes(bytes_max - out.len() + 1);
        if !decoder.decode_blocks(&mut input, until).map_err(|_| Failure::Corrupt)? {
            return Err(Failure::TooLarge);
        }
        decoder.collect_to_writer(&mut out).map_err(|_| Failure::Corrupt)?;
    }
    Ok(out)
}
