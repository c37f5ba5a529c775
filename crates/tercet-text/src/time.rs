//! Points in time, as RFC 3339 writes them and as people abbreviate them.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::visible;

/// The last millisecond of the year 9999, after which a time has no text.
const MS_MAX: u64 = 253_402_300_799_999;
const DAY_MS: u64 = 86_400_000;

/// A time that a user gave.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Time {
    /// The milliseconds since 1970.
    pub ms: u64,
    /// How the text was understood, if it left something open. The caller shows this to the user.
    pub note: Option<String>,
}

/// Parses what [`parse_time`] does, and also `2026-12-24`, `2026-12-24 18:00`, `today` and `yesterday`.
/// A day stands for its beginning. The zone is UTC unless the text has one, so that a script means the
/// same on every machine.
///
/// # Errors
/// Returns a sentence that quotes the text.
pub fn interpret_time(text: &str, now: SystemTime) -> Result<Time, String> {
    if let Ok(ms) = parse_time(text) {
        return Ok(Time { ms, note: None });
    }
    let Abbreviated { ms, has_zone } = parse_abbreviated(text, now)?;
    let advice =
        if has_zone { "" } else { " (UTC); for another zone, add its offset, such as +01:00" };
    let note = format!("\"{}\" is taken as {}{advice}", visible(text.trim()), show_time(ms));
    Ok(Time { ms, note: Some(note) })
}

/// Parses what [`interpret_time`] does, for a request that changes something. The text must have its zone.
///
/// # Errors
/// Returns a sentence that quotes the text.
pub fn interpret_zoned_time(text: &str, now: SystemTime) -> Result<u64, String> {
    if let Ok(ms) = parse_time(text) {
        return Ok(ms);
    }
    let Abbreviated { ms, has_zone } = parse_abbreviated(text, now)?;
    if !has_zone {
        return Err(format!(
            "\"{}\" has no zone: write {} for UTC, or add an offset such as +01:00",
            visible(text.trim()),
            show_time(ms)
        ));
    }
    Ok(ms)
}

/// A time that is not written in full. Without a zone, it is in UTC.
struct Abbreviated {
    ms: u64,
    has_zone: bool,
}

fn parse_abbreviated(text: &str, now: SystemTime) -> Result<Abbreviated, String> {
    let (shown, upper) = (visible(text.trim()), text.trim().to_ascii_uppercase());
    let (day, rest) = upper.split_at(upper.find(' ').unwrap_or(upper.len()));
    let now = u64::try_from(now.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis());
    let date = |ago| show_time(now.unwrap_or(MS_MAX).saturating_sub(ago))[..10].to_owned();
    let day = match day {
        "TODAY" => date(0),
        "YESTERDAY" => date(DAY_MS),
        _ => day.to_owned(),
    };
    let read = |zone: &str| {
        let zone_alone = || parse(&format!("{day}T00:00 {}{zone}", rest.trim_start()));
        parse(&format!("{day}{rest}{zone}")).or_else(zone_alone)
    };
    match (read(""), read("Z")) {
        (Some(ms), _) => Ok(Abbreviated { ms, has_zone: true }),
        (None, Some(ms)) => Ok(Abbreviated { ms, has_zone: false }),
        (None, None) => Err(format!(
            "\"{shown}\" is not a time such as 2026-12-24, 2026-12-24T18:00:00Z or 2026-12-24T19:00+01:00"
        )),
    }
}

/// Says why, if milliseconds since 1970 are probably something else: they are before March 1973
/// or after the year 2286. A number below 1000 passes, because it is a way to say "the beginning".
pub fn suspect_millis(ms: u64) -> Option<String> {
    let advice = match ms {
        1000..100_000_000 => "it is not read as a year or a date",
        100_000_000..100_000_000_000 => "if it counts seconds, multiply it by 1000",
        10_000_000_000_000..100_000_000_000_000 => "it is not read as a date with a time",
        100_000_000_000_000.. => "if it counts microseconds or nanoseconds, divide it",
        _ => return None,
    };
    let time = if ms > MS_MAX { "after the year 9999".to_owned() } else { show_time(ms) };
    Some(format!("{ms} milliseconds since 1970 is {time}: {advice}"))
}

/// Says why, if an age in milliseconds probably counts seconds: it is no whole second, or it would be
/// whole days and is no whole minute.
pub fn suspect_age_millis(ms: u64) -> Option<String> {
    let is_odd =
        !ms.is_multiple_of(1000) || ms.is_multiple_of(86_400) && !ms.is_multiple_of(60_000);
    (is_odd && ms <= 366 * 86_400).then(|| {
        let age = crate::show_duration(Duration::from_millis(ms));
        format!("{ms} milliseconds is {age}: if it counts seconds, multiply it by 1000")
    })
}

/// Parses a time such as `2026-12-24T18:00:00Z` or `2026-12-24 19:00+01:00`, and returns the milliseconds
/// since 1970. The text must be complete: [`interpret_time`] takes more.
///
/// # Errors
/// Returns a sentence that quotes the text.
pub fn parse_time(text: &str) -> Result<u64, String> {
    parse(&text.trim().to_ascii_uppercase()).ok_or_else(|| {
        format!(
            "\"{}\" is not a time with its zone, such as 2026-12-24T18:00:00Z or 2026-12-24T19:00+01:00",
            visible(text)
        )
    })
}

fn parse(text: &str) -> Option<u64> {
    let (date, rest) = text.split_once(['T', ' ']).filter(|_| text.is_ascii())?;
    let (clock, zone) = rest.split_at(rest.find(['Z', 'U', 'G', '+', '-'])?);
    // `date --iso-8601=ns` writes a comma.
    let clock = clock.trim_end().replace(',', ".");
    let seconds = if clock.len() == "18:00".len() { ":00" } else { "" };
    let local = humantime::parse_rfc3339(&format!("{date}T{clock}{seconds}Z")).ok()?;
    let ms = i64::try_from(local.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok()?;
    u64::try_from(ms - offset_minutes(zone)? * 60_000).ok()
}

fn offset_minutes(zone: &str) -> Option<i64> {
    if matches!(zone, "Z" | "UTC" | "GMT") {
        return Some(0);
    }
    let (sign, digits) =
        (if zone.starts_with('-') { -1 } else { 1 }, zone.strip_prefix(['+', '-'])?);
    let (hours, minutes) = digits.split_at_checked(2)?;
    let minutes =
        if minutes.is_empty() { "00" } else { minutes.strip_prefix(':').unwrap_or(minutes) };
    let number = |text: &str, below| {
        let is_plain = text.len() == 2 && text.bytes().all(|byte| byte.is_ascii_digit());
        text.parse::<i64>().ok().filter(|number| is_plain && *number < below)
    };
    Some(sign * (number(hours, 24)? * 60 + number(minutes, 60)?))
}

/// Returns milliseconds since 1970 as a time in UTC, which [`parse_time`] reads.
pub fn show_time(ms: u64) -> String {
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(ms.min(MS_MAX))).to_string()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_change_needs_a_time_with_its_zone() {
        let read = |text| interpret_zoned_time(text, UNIX_EPOCH);
        for text in ["1970-01-02T00:00Z", "1970-01-02 UTC", "1970-01-02 01:00 +01:00"] {
            assert_eq!(read(text), Ok(DAY_MS), "{text}");
        }
        for text in ["1970-01-01", "1970-01-01 00:00", "today"] {
            let why = read(text).unwrap_err();
            assert!(why.contains(&format!("no zone: write {} for UTC", show_time(0))), "{why}");
        }
    }

    #[test]
    fn the_usual_spellings_mean_the_same() {
        for text in [
            "2026-12-24T18:00:00Z",
            "2026-12-24t18:00z",
            "2026-12-24 18:00 GMT",
            " 2026-12-24 18:00:00.000 UTC ",
            "2026-12-24T19:00:00+01:00",
            "2026-12-24 19:00:00 +0100",
            "2026-12-24T19:00:00,000000000+01",
            "2026-12-24T14:30-03:30",
        ] {
            assert_eq!(parse_time(text), Ok(1_798_135_200_000), "{text}");
        }
    }

    #[test]
    fn a_time_without_a_zone_is_refused() {
        for text in [
            "",
            "2026-12-24",
            "2026-12-24T18:00:00",
            "2026-12-24 18:00 CET",
            "2026-12-24 18:00 UTC+1",
            "2026-02-30T18:00Z",
            "2026-12-24T18:00+25:00",
            "2026-12-24T18:00+-1:00",
            "1970-01-01T00:00+01:00",
        ] {
            assert!(parse_time(text).is_err(), "{text}");
        }
    }

    #[test]
    fn an_incomplete_time_comes_with_its_reading() {
        let of = |text| interpret_time(text, UNIX_EPOCH + Duration::from_millis(1_798_135_200_001));
        assert_eq!(of("2026-12-24T18:00Z"), Ok(Time { ms: 1_798_135_200_000, note: None }));
        for (text, meant) in [
            ("2026-12-28", "2026-12-28T00:00:00.000Z (UTC)"),
            ("2026-12-28 09:00", "2026-12-28T09:00:00.000Z (UTC)"),
            ("2026-12-28t09:00:01.5", "2026-12-28T09:00:01.500Z (UTC)"),
            ("2026-12-28 GMT", "2026-12-28T00:00:00.000Z"),
            ("2026-12-28 +01:00", "2026-12-27T23:00:00.000Z"),
            ("Today", "2026-12-24T00:00:00.000Z (UTC)"),
            ("yesterday", "2026-12-23T00:00:00.000Z (UTC)"),
            ("yesterday 09:00-02:00", "2026-12-23T11:00:00.000Z"),
        ] {
            let Time { ms, note } = of(text).unwrap();
            assert!(meant.starts_with(&show_time(ms)), "{text}");
            assert!(note.unwrap().starts_with(&format!("\"{text}\" is taken as {meant}")));
        }
        for text in ["", "2026", "01/02/2026", "2026-02-30", "2026-12-28 09", "today 09:00 PM"] {
            assert!(of(text).unwrap_err().contains("is not a time"), "{text}");
        }
        assert!(of("2026-12-28 09:00:00.5 CET").is_err() && of("2026-12-28 09:00 GMT+1").is_err());
    }

    #[test]
    fn other_units_than_milliseconds_are_suspect() {
        assert_eq!([0, 1, 1_798_135_200_000].map(suspect_millis), [None, None, None]);
        for (ms, said) in [
            (2026, "a year"),
            (20_261_224, "a date"),
            (20_261_224_180_000, "a date with a time"),
            (1_798_135_200, "1970-01-21T19:28:55.200Z: if it counts seconds"),
            (1_798_135_200_000_000, "after the year 9999: if it counts microseconds"),
        ] {
            assert!(suspect_millis(ms).unwrap().contains(said), "{ms}");
        }
    }

    #[test]
    fn an_age_in_seconds_is_suspect() {
        let is_suspect = |ms| suspect_age_millis(ms).is_some();
        assert_eq!([7, 3_600, 86_400, 604_800, 2_592_000].map(is_suspect), [true; 5]);
        assert_eq!([0, 5_000, 600_000, 86_400_000, 604_800_001].map(is_suspect), [false; 5]);
    }

    proptest! {
        #![proptest_config(crate::seeded())]

        #[test]
        fn what_is_shown_is_read(ms in 0..=MS_MAX) {
            prop_assert_eq!(parse_time(&show_time(ms)), Ok(ms));
        }

        #[test]
        fn only_a_complete_time_has_no_note(text in "[0-9]{4}-[0-9]{2}-[0-9]{2}[T ][0-9:.,Zé+-]{0,24}") {
            let exact = interpret_time(&text, UNIX_EPOCH).ok().filter(|time| time.note.is_none());
            prop_assert_eq!(exact.map(|time| time.ms), parse_time(&text).ok());
        }
    }
}
