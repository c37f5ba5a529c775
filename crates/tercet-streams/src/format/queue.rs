//! The bytes of a [`QueueAction`]: one byte for the kind of the action, and then its fields. A
//! follower forwards an action in this form, and the *digest* of a request (the checksum by which a
//! repetition is recognised) covers it. No entry holds these bytes. They come from a peer, so the
//! leader still checks their meaning.

use std::ops::Range;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _};

use super::{get_list, get_range, get_utf8, get_varint, millis, put_list, put_range, put_varint};
use crate::{Acquisition, Holder, LetterPlace, QueueAction, SettingChanges, Verdict};

/// Appends the number plus one, or 0 for `None`.
fn put_option(out: &mut Vec<u8>, number: Option<u64>) {
    put_varint(out, number.map_or(0, |number| number.saturating_add(1)));
}

fn get_option(rest: &mut &[u8]) -> Option<Option<u64>> {
    Some(get_varint(rest)?.checked_sub(1))
}

fn get_time(rest: &mut &[u8]) -> Option<Option<Duration>> {
    Some(get_option(rest)?.map(Duration::from_millis))
}

fn put_changes(out: &mut Vec<u8>, changes: &SettingChanges) {
    put_list(out, changes, |out, (name, value)| {
        for text in [Some(name), value.as_ref()] {
            put_option(out, text.map(|text| text.len() as u64));
            out.put_slice(text.map_or(&[], |text| text.as_bytes()));
        }
    });
}

fn get_changes(rest: &mut &[u8]) -> Option<SettingChanges> {
    let text = |rest: &mut &[u8]| match get_option(rest)? {
        Some(length) => Some(Some(get_utf8(rest, length.try_into().ok()?)?.to_owned())),
        None => Some(None),
    };
    get_list(rest, |rest| Some((text(rest)??, text(rest)?)))
}

/// Appends cursors: for each the id of a stream, and its first record that was never delivered.
fn put_cursors(out: &mut Vec<u8>, cursors: &[(u64, u64)]) {
    put_list(out, cursors, |out, (id, seq)| {
        [id, seq].into_iter().for_each(|n| put_varint(out, *n));
    });
}

fn get_cursors(rest: &mut &[u8]) -> Option<Vec<(u64, u64)>> {
    get_list(rest, |rest| Some((get_varint(rest)?, get_varint(rest)?)))
}

fn put_verdict(out: &mut Vec<u8>, (seqs, verdict): &(Range<u64>, Verdict)) {
    put_range(out, seqs);
    let (tag, time) = match *verdict {
        Verdict::Accept => (1, None),
        Verdict::Release(delay) => (2, delay),
        Verdict::Reject => (3, None),
        Verdict::Renew(lease) => (4, lease),
    };
    out.put_u8(tag);
    put_option(out, time.map(millis));
}

fn get_verdict(rest: &mut &[u8]) -> Option<(Range<u64>, Verdict)> {
    let seqs = get_range(rest)?;
    let verdict = match (rest.try_get_u8().ok()?, get_time(rest)?) {
        (1, None) => Verdict::Accept,
        (2, delay) => Verdict::Release(delay),
        (3, None) => Verdict::Reject,
        (4, lease) => Verdict::Renew(lease),
        _ => return None,
    };
    Some((seqs, verdict))
}

impl QueueAction {
    /// Leaves out the cursors that a node has looked up, because a repetition of the request may find others.
    pub(super) fn encode_for_digest(&self, out: &mut Vec<u8>) {
        if let Self::Create(settings, _) = self {
            Self::Create(settings.clone(), Vec::new()).encode(out);
        } else if let Self::Reset(_) = self {
            Self::Reset(Vec::new()).encode(out);
        } else {
            self.encode(out);
        }
    }

    /// Appends the step to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Create(settings, cursors) => {
                out.put_u8(1);
                put_changes(out, settings);
                put_cursors(out, cursors);
            }
            Self::Configure(changes) => {
                out.put_u8(2);
                put_changes(out, changes);
            }
            Self::Begin(cursors) => {
                out.put_u8(3);
                put_cursors(out, cursors);
            }
            Self::Reset(cursors) => {
                out.put_u8(4);
                put_list(out, cursors, |out, (id, cursor)| {
                    put_varint(out, *id);
                    put_option(out, *cursor);
                });
            }
            Self::Acquire(Acquisition { holder, limit, lease, window, present }) => {
                out.put_u8(5);
                out.put_u64_le(holder.0);
                out.put_u32_le(*limit);
                put_option(out, lease.map(millis));
                put_range(out, window);
                put_list(out, present, put_range);
            }
            Self::Acknowledge(holder, verdicts) => {
                out.put_u8(6);
                out.put_u64_le(holder.0);
                put_list(out, verdicts, put_verdict);
            }
            Self::ReleaseAll(holder) => {
                out.put_u8(7);
                out.put_u64_le(holder.0);
            }
            Self::GiveUp(seqs) | Self::Revive(seqs) => {
                out.put_u8(if matches!(self, Self::GiveUp(_)) { 8 } else { 9 });
                put_list(out, seqs, |out, seq| put_varint(out, *seq));
            }
            Self::Retried(seqs, count) => {
                out.put_u8(10);
                put_range(out, seqs);
                put_varint(out, *count);
            }
            Self::ReviveFrom(seq, letter) => {
                out.put_u8(11);
                put_varint(out, *seq);
                put_varint(out, letter.stream_id);
                put_varint(out, letter.seq);
            }
        }
    }

    /// Decodes a step that takes all these bytes.
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        let rest = &mut bytes;
        let holder = |rest: &mut &[u8]| rest.try_get_u64_le().ok().map(Holder);
        let action = match rest.try_get_u8().ok()? {
            1 => Self::Create(get_changes(rest)?, get_cursors(rest)?),
            2 => Self::Configure(get_changes(rest)?),
            3 => Self::Begin(get_cursors(rest)?),
            4 => Self::Reset(get_list(rest, |rest| Some((get_varint(rest)?, get_option(rest)?)))?),
            5 => Self::Acquire(Acquisition {
                holder: holder(rest)?,
                limit: rest.try_get_u32_le().ok()?,
                lease: get_time(rest)?,
                window: get_range(rest)?,
                present: get_list(rest, get_range)?.into(),
            }),
            6 => Self::Acknowledge(holder(rest)?, get_list(rest, get_verdict)?),
            7 => Self::ReleaseAll(holder(rest)?),
            8 => Self::GiveUp(get_list(rest, get_varint)?),
            9 => Self::Revive(get_list(rest, get_varint)?),
            10 => Self::Retried(get_range(rest)?, get_varint(rest)?),
            11 => Self::ReviveFrom(
                get_varint(rest)?,
                LetterPlace { stream_id: get_varint(rest)?, seq: get_varint(rest)? },
            ),
            _ => return None,
        };
        rest.is_empty().then_some(action)
    }
}
