//! The targets, with one file for each kind of reader.

mod backup;
mod class;
mod clients;
mod directory;
mod entries;
mod groups;
mod identity;
mod import;
mod kafka;
mod lab;
mod peers;
mod streams;
mod text;
mod wal;

use crate::Target;

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;

/// All targets.
pub const TARGETS: &[Target] = &[
    clients::REQUESTS,
    clients::XML_RPC,
    kafka::REQUEST,
    groups::SNAPSHOT,
    import::RESPONSE,
    import::PROPERTIES,
    peers::HANDSHAKE,
    peers::FRAMES,
    peers::MESSAGES,
    wal::SEGMENT,
    wal::IDENTIFIERS,
    entries::ENTRY,
    identity::FILE,
    directory::IMAGE,
    backup::FILE,
    streams::ENTRIES,
    lab::SCRIPT,
    class::ANSWER,
    text::TEXT,
];

/// Returns no words, for targets whose inputs are not text.
fn no_words() -> Vec<String> {
    Vec::new()
}
