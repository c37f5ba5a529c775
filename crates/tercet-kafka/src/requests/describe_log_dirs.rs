//! Asks for the sizes of these partitions, or of all. The response has the one directory of the
//! node.
//!
//! The number in `throttle` or `since` is the first version of the message that has the field.

use super::Request;
use crate::code::{Code, code_of};
use crate::wire::{ByPartition, Reader, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's `KafkaAdminClient`.
pub(super) const CODES: &[Code] = &[Code::KafkaStorageError, Code::ClusterAuthorizationFailed];

/// The directory in which a node keeps its partitions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogDir {
    /// Its name.
    pub path: String,
    /// The size of each partition, in bytes.
    pub sizes: ByPartition<u64>,
    /// The size of its volume in bytes, if that is known.
    pub total_bytes: Option<u64>,
    /// The free space of its volume in bytes, if that is known.
    pub usable_bytes: Option<u64>,
}

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    Some(Request::DescribeLogDirs(r.selection()?))
}

pub(super) fn encode<'w>(w: &'w mut Writer, result: &Result<LogDir, Code>) -> &'w mut Writer {
    let w = w.throttle(0).since(3, |w| w.code(code_of(result)));
    w.structs(result.as_ref().ok().as_slice(), |w, directory| {
        // No partition lags behind another copy on this node, or is being moved.
        let lag = 0;
        let is_future_copy = false;
        let is_cordoned = false;
        w.code(Code::None)
            .string(&directory.path)
            .topics(&directory.sizes, |w, size| w.number(Some(*size)).i64(lag).bool(is_future_copy))
            .since(4, |w| w.number(directory.total_bytes).number(directory.usable_bytes))
            .since(5, |w| w.bool(is_cordoned))
    })
}
