//! The text of users: encodings, lines, durations and sizes; and their records as protobuf.

use std::time::UNIX_EPOCH;

use tercet_text::{
    Lines, Time, decode, has_bom, interpret_time, parse_duration, parse_size, parse_time,
    show_duration, show_protobuf, show_time, split_schema_id, visible,
};

use super::{KIB, MIB};
use crate::Target;

pub(super) const TEXT: Target = Target {
    name: "user_text",
    about: "a user's text: decoded or refused; its lines lose no byte; a duration reads back",
    run,
    seeds,
    words,
    bytes_max: 4 * KIB,
    memory_max: MIB,
};

fn run(input: &[u8]) {
    let mut lines = Lines::new(input, input.len());
    let all: Result<Vec<_>, _> = std::iter::from_fn(|| lines.next_bytes().transpose()).collect();
    if let Ok(all) = all {
        assert_eq!(all.join(&b'\n'), input.strip_suffix(b"\n").unwrap_or(input));
    }
    let mut lines = Lines::new(input, 64);
    while let Ok(Some(line)) = lines.next_text() {
        assert!(line.len() <= 64 && !line.contains(['\r', '\n']));
    }
    let (id, message) = split_schema_id(input).unzip();
    let shown = show_protobuf(message.unwrap_or(input), id.is_some());
    assert!(!shown.unwrap_or_default().contains(char::is_control));
    let decoded = decode(input).ok();
    if !has_bom(input) {
        assert_eq!(decoded.as_deref(), str::from_utf8(input).ok(), "nothing is guessed");
    }
    let Some(text) = decoded else { return };
    assert!(!visible(&text).contains(char::is_control));
    if let Ok(duration) = parse_duration(&text) {
        assert_eq!(parse_duration(&show_duration(duration)), Ok(duration));
    }
    if let Ok(Time { ms, note }) = interpret_time(&text, UNIX_EPOCH) {
        assert_eq!(note.is_none(), parse_time(&text) == Ok(ms));
        assert!(parse_time(&show_time(ms)).is_ok_and(|again| again <= ms));
    }
    if let Ok(bytes) = parse_size(&text) {
        assert_eq!(parse_size(&bytes.to_string()), Ok(bytes));
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let seeds: [&[u8]; 7] = [
        b"\0\0\0\0\x07\0\x08\x96\x01\x12\x02hi\x1a\x02\x08\x01",
        b"2026-12-24 19:00:00.5+01:00",
        b"1h 30 Min",
        b"1.5GiB",
        b"\xef\xbb\xbfa\r\nb\r\n",
        b"\xff\xfe7\0d\0",
        b"\x1b[31m\xfc\n",
    ];
    seeds.map(<[u8]>::to_vec).to_vec()
}

fn words() -> Vec<String> {
    "ns us ms min days M years KiB TB Ei GMT yesterday 18446744073709551615"
        .split(' ')
        .map(Into::into)
        .collect()
}
