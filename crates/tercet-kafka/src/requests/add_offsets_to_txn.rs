//! Lets a transaction move the offsets of a group. The response says whether the transaction is
//! open.
//!
//! The number in `throttle` is the first version of the message that has the field.

use super::Request;
use crate::code::Code;
use crate::transactions::Transactor;
use crate::wire::{Reader, Writer};

pub(super) use super::end_txn::CODES;

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    let transactor = Transactor::decode(r)?;
    let group = r.string()?;
    Some(Request::AddOffsetsToTxn(transactor, group))
}

pub(super) fn encode<'w>(w: &'w mut Writer, code: &Code) -> &'w mut Writer {
    w.throttle(0).code(*code)
}
