//! Points in time, as RFC 3339 writes them.

use std::time::{Duration, UNIX_EPOCH};

use crate::visible;

/// The last millisecond of the year 9999, after which a time has no text.
const MS_MAX: u64 = 253_402_300_799_999;

/// Parses a time such as `2026-12-24T18:00:00Z` or `2026-12-24 19:00+01:00`, and returns the milliseconds
/// since 1970. The zone is required: a guess could be off by hours.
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
    let (clock, zone) = rest.split_at(rest.find(['Z', 'U', '+', '-'])?);
    // `date --iso-8601=ns` writes a comma.
    let clock = clock.trim_end().replace(',', ".");
    let seconds = if clock.len() == "18:00".len() { ":00" } else { "" };
    let local = humantime::parse_rfc3339(&format!("{date}T{clock}{seconds}Z")).ok()?;
    let ms = i64::try_from(local.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok()?;
    u64::try_from(ms - offset_minutes(zone)? * 60_000).ok()
}

fn offset_minutes(zone: &str) -> Option<i64> {
    if zone == "Z" || zone == "UTC" {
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
    fn the_usual_spellings_mean_the_same() {
        for text in [
            "2026-12-24T18:00:00Z",
            "2026-12-24t18:00z",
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

    proptest! {
        #![proptest_config(crate::seeded())]

        #[test]
        fn what_is_shown_is_read(ms in 0..=MS_MAX) {
            prop_assert_eq!(parse_time(&show_time(ms)), Ok(ms));
        }

        #[test]
        fn no_text_panics(text in "[0-9]{4}-[0-9]{2}-[0-9]{2}[T ][0-9:.,Zé+-]{0,24}") {
            let _ = parse_time(&text);
        }
    }
}
