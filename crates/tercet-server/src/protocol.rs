//! Tells a protocol by its first bytes. A port that gets another one than its own names it, and
//! says where it belongs.

use std::fmt;

/// What a connection may begin with.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Protocol {
    /// HTTP/1 or HTTP/2, and so gRPC, too.
    Http,
    Kafka,
    Peer,
    Tls,
    /// The header by which a proxy names its client: a line of text in version 1, and binary in
    /// version 2.
    Proxy {
        version: u8,
    },
}

/// The number of bytes that are enough to tell each protocol.
pub(crate) const FIRST_BYTES: usize = 8;

/// The methods of requests, the preface of HTTP/2, and an answer. Each is cut to the length of
/// Kafka's first field.
const HTTP: [&[u8; 4]; 11] = [
    b"GET ", b"HEAD", b"POST", b"PUT ", b"PATC", b"DELE", b"OPTI", b"CONN", b"TRAC", b"PRI ",
    b"HTTP",
];

impl Protocol {
    /// Returns the protocol that begins with these bytes. Four are enough for all but Kafka's.
    pub(crate) fn of(first: &[u8]) -> Option<Self> {
        match first {
            [b'P', b'R', b'O', b'X', ..] => Some(Self::Proxy { version: 1 }),
            // An HTTP request may follow empty lines, but no zero.
            [b'\r', b'\n', b'\r', b'\n'] | [b'\r', b'\n', b'\r', b'\n', 0, ..] => {
                Some(Self::Proxy { version: 2 })
            }
            // An alert, or the beginning of a handshake.
            [0x15 | 0x16, 3, ..] => Some(Self::Tls),
            // The magic number and the version of a frame.
            [b'C', b'T', 1, ..] => Some(Self::Peer),
            // The length, the key and the version of a first request are small numbers.
            [0, 0, _, _, 0, _, 0, ..] => Some(Self::Kafka),
            _ => HTTP.contains(&first.first_chunk()?).then_some(Self::Http),
        }
    }

    /// Says that the other side of a connection speaks this instead of `wanted`, and what to do.
    pub(crate) fn instead_of(self, wanted: Self) -> String {
        let advice = match self {
            Self::Http => "HTTP and gRPC use the client port (node.listen)",
            Self::Kafka => "Kafka's clients use a port of their own (node.kafka_listen)",
            Self::Peer => "the list of members must name the peer port of each node",
            Self::Tls => "check that no proxy adds a second layer of it",
            Self::Proxy { .. } => {
                "no port of a node takes that, so turn it off in the proxy (in HAProxy: send-proxy)"
            }
        };
        format!("the other side speaks {self}, not {wanted}: {advice}")
    }
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Http => f.write_str("HTTP"),
            Self::Kafka => f.write_str("Kafka's protocol"),
            Self::Peer => f.write_str("Tercet's peer protocol"),
            Self::Tls => f.write_str("TLS"),
            Self::Proxy { version } => write!(f, "the PROXY protocol (version {version})"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_protocol_is_told_by_its_first_bytes_and_no_part_passes_for_another() {
        let beginnings: [(&[u8], Protocol); 8] = [
            (b"PROXY UNKNOWN\r\n", Protocol::Proxy { version: 1 }),
            (b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0", Protocol::Proxy { version: 2 }),
            (b"OPTIONS / HTTP/1.0\r\n", Protocol::Http),
            (b"PRI * HTTP/2.0\r\n", Protocol::Http),
            (b"HTTP/1.1 400 Bad Request\r\n", Protocol::Http),
            (b"\x16\x03\x01\x02\0\x01\0\x01\xfc", Protocol::Tls),
            (b"CT\x01\x01\xde\xad\xbe\xef", Protocol::Peer),
            (b"\0\0\0\x24\0\x12\0\x03\0\0\0\x01", Protocol::Kafka),
        ];
        for (bytes, protocol) in beginnings {
            let enough = if protocol == Protocol::Kafka { FIRST_BYTES } else { 4 };
            for length in 0..=bytes.len() {
                let found = Protocol::of(&bytes[..length]);
                assert!(
                    found == Some(protocol) || found.is_none() && length < enough,
                    "{protocol}"
                );
            }
        }
        assert_eq!(Protocol::of(b"\r\n\r\nGET / HTTP/1.1\r\n"), None);
    }
}
