//! The bytes that consumers embed in the requests of the *classic* protocol of groups, in which one
//! member assigns the partitions. A *subscription* says what a member wants to read, and an
//! *assignment* what it gets. Other members may send any bytes, which then name no partitions.
//!
//! ```text
//!  subscription   version | topics | user data | from version 1 on: the partitions that it owns
//!  assignment     version | partitions | user data
//! ```

use bytes::Bytes;

use crate::Api;
use crate::wire::{Reader, Writer};

fn partitions(r: &mut Reader) -> Option<Vec<(String, Vec<i32>)>> {
    r.array(|r| Some((r.string()?, r.array(Reader::i32)?)))
}

fn put_partitions<'w>(w: &'w mut Writer, topics: &[(&str, Vec<i32>)]) -> &'w mut Writer {
    w.array(topics, |w, (name, numbers)| w.string(name).numbers(numbers))
}

/// Returns the partitions in an assignment.
pub fn assigned(assignment: Bytes) -> Vec<(String, Vec<i32>)> {
    let r = &mut Reader::new(assignment);
    r.i16().and_then(|_version| partitions(r)).unwrap_or_default()
}

pub(crate) fn has_user_data(assignment: Bytes) -> bool {
    let r = &mut Reader::new(assignment);
    r.i16()
        .and_then(|_version| partitions(r))
        .and_then(|_| r.bytes())
        .is_some_and(|data| !data.is_empty())
}

/// Returns the partitions that a member keeps while it joins.
pub fn owned(subscription: Bytes) -> Vec<(String, Vec<i32>)> {
    let r = &mut Reader::new(subscription);
    let mut take = || {
        let version = r.i16()?;
        let _topics = r.array(Reader::string)?;
        let _user_data = r.bytes()?;
        partitions(r).filter(|_| version >= 1)
    };
    take().unwrap_or_default()
}

/// Returns an assignment without user data.
pub fn encode_assignment(topics: &[(&str, Vec<i32>)]) -> Bytes {
    let version = 0;
    let is_flexible = false;
    let mut w = Writer::new(Api::SyncGroup, 0, is_flexible);
    put_partitions(w.i16(version), topics).bytes(&[]);
    w.out.into()
}

/// Returns a subscription without user data.
pub fn encode_subscription(topics: &[&str], owned: &[(&str, Vec<i32>)]) -> Bytes {
    let version = 1;
    let is_flexible = false;
    let mut w = Writer::new(Api::JoinGroup, 0, is_flexible);
    put_partitions(w.i16(version).array(topics, |w, name| w.string(name)).bytes(&[]), owned);
    w.out.into()
}
