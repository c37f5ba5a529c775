//! The CRC-32C of many pieces. A call of the library costs as much as a hundred bytes do, so short
//! pieces are gathered first.

use crc32c::crc32c_append;

const BUFFER_BYTES: usize = 1024;

pub(super) struct Checksum {
    /// That of the bytes before those in `buffer`.
    crc: u32,
    buffer: [u8; BUFFER_BYTES],
    /// The number of bytes in `buffer`.
    length: usize,
}

impl Checksum {
    pub(super) const fn new() -> Self {
        Self { crc: 0, buffer: [0; BUFFER_BYTES], length: 0 }
    }

    #[inline]
    pub(super) fn add(&mut self, piece: &[u8]) {
        if self.length + piece.len() > BUFFER_BYTES {
            self.crc = self.finish();
            self.length = 0;
        }
        if piece.len() > BUFFER_BYTES {
            self.crc = crc32c_append(self.crc, piece);
        } else {
            self.buffer[self.length..][..piece.len()].copy_from_slice(piece);
            self.length += piece.len();
        }
    }

    /// Returns the checksum of all pieces so far.
    pub(super) fn finish(&self) -> u32 {
        crc32c_append(self.crc, &self.buffer[..self.length])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_does_not_depend_on_the_pieces() {
        let bytes = Vec::from_iter((0..=250).cycle().take(5 * BUFFER_BYTES));
        for first in [0, 1, BUFFER_BYTES] {
            for length in [1, 7, 600, BUFFER_BYTES - 1, BUFFER_BYTES, BUFFER_BYTES + 1] {
                let mut checksum = Checksum::new();
                checksum.add(&bytes[..first]);
                bytes[first..].chunks(length).for_each(|piece| checksum.add(piece));
                assert_eq!(checksum.finish(), crc32c::crc32c(&bytes), "{first}, then {length}");
            }
        }
    }
}
