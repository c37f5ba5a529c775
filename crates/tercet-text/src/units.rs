//! The one grammar of durations and sizes, for files, flags, URLs and scripts.

use std::borrow::Cow;
use std::time::Duration;

use bytesize::ByteSize;
use humantime::DurationError;

use crate::visible;

/// Longer durations count as this one, of 10,000 years, which an `Instant` and gRPC can hold.
const FOREVER: Duration = Duration::from_hours(10_000 * 365 * 24);

/// Parses a duration such as `500ms`, `1h 30m`, `1.5s` or `7 Days`. Only `0` needs no unit. The case
/// of a unit does not matter, except that `m` is a minute and `M` a month.
///
/// # Errors
/// Returns a sentence that quotes the text.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let bad = || format!("\"{}\" is not a duration such as 500ms, 10s or 7d", visible(text));
    let trimmed = &*with_point(text.trim()).map_err(|why| format!("{}: {why}", bad()))?;
    if trimmed != "0" && !trimmed.is_empty() && trimmed.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(format!("{}: it needs a unit", bad()));
    }
    if has_doubtful_months(trimmed) {
        return Err(format!("{}: write min for minutes, or months", bad()));
    }
    let mut sum = Duration::ZERO;
    let mut rest = trimmed;
    // The terms are added here, because humantime panics on a sum of 2^64 seconds.
    loop {
        let (number, after) = split(rest, |c| c.is_ascii_digit() || c == '.');
        let (unit, after) = split(after, char::is_alphabetic);
        let unit = if unit == "M" { unit.to_owned() } else { unit.to_lowercase() };
        let term = match humantime::parse_duration(&format!("{number}{unit}")) {
            Ok(term) => term,
            // The same error stands for a fraction that is too fine.
            Err(DurationError::NumberOverflow) if !number.contains('.') && is_unit(&unit) => {
                FOREVER
            }
            Err(_) => return Err(bad()),
        };
        sum = sum.saturating_add(term);
        rest = after;
        if rest.is_empty() {
            return Ok(sum.min(FOREVER));
        }
        if unit.is_empty() {
            return Err(bad());
        }
    }
}

/// Returns whether `M` follows a smaller unit. In `1h 30M` the writer means minutes, and `humantime`
/// would read months.
fn has_doubtful_months(text: &str) -> bool {
    let units = text.split(|c: char| !c.is_alphabetic()).filter(|unit| !unit.is_empty());
    let mut after_years = units.skip_while(|unit| unit.starts_with(['y', 'Y']));
    after_years.next().is_some_and(|first| first != "M") && after_years.any(|unit| unit == "M")
}

/// Replaces a decimal comma in the first number. Refuses one that may separate thousands.
fn with_point(text: &str) -> Result<Cow<'_, str>, &'static str> {
    let digits = |text: &str| text.bytes().take_while(u8::is_ascii_digit).count();
    let parts = text.split_once(',');
    let parts = parts.filter(|(whole, _)| !whole.is_empty() && digits(whole) == whole.len());
    match parts.map_or(0, |(_, rest)| digits(rest)) {
        0 => Ok(text.into()),
        1 | 2 => Ok(text.replacen(',', ".", 1).into()),
        _ => Err("the comma is ambiguous, so write a point for a fraction, or leave it out"),
    }
}

fn is_unit(unit: &str) -> bool {
    humantime::parse_duration(&format!("1{unit}")).is_ok()
}

/// Splits off the characters of one kind, and the spaces after them.
fn split(text: &str, is_part: impl Fn(char) -> bool) -> (&str, &str) {
    let (part, rest) = text.split_at(text.find(|c| !is_part(c)).unwrap_or(text.len()));
    (part, rest.trim_start())
}

/// Parses a size such as `4096`, `1TB`, `1.5GiB` or `10Gi`, and returns the bytes. A unit with `i`
/// counts in powers of 1024, and any other in powers of 1000.
///
/// # Errors
/// Returns a sentence that quotes the text.
pub fn parse_size(text: &str) -> Result<u64, String> {
    let bad = || format!("\"{}\" is not a size such as 64MiB, 1.5GB or 4096", visible(text));
    let trimmed = with_point(text.trim()).map_err(|why| format!("{}: {why}", bad()))?;
    let (number, unit) = split(&trimmed, |c| c.is_ascii_digit() || c == '.');
    // The library would take `1.5` as one byte.
    if unit.is_empty() && number.contains('.') {
        return Err(format!("{}: it needs a unit", bad()));
    }
    // The library saturates.
    let size = format!("{number} {unit}").parse::<ByteSize>().ok().filter(|size| size.0 < u64::MAX);
    size.map(|size| size.0).ok_or_else(bad)
}

/// Parses a size above which records are deleted. It refuses a number so small that its unit was probably
/// forgotten, and a point that may separate thousands.
///
/// # Errors
/// Returns a sentence with the exact spelling of each meaning.
pub fn parse_size_limit(text: &str) -> Result<u64, String> {
    let bytes = parse_size(text)?;
    let text = text.trim();
    refuse_thousands(text, &format!("{bytes}B"))?;
    if matches!(text.parse(), Ok(1..1_000_000_u64)) {
        return Err(format!(
            "the size {bytes} has no unit: write {bytes}B, or {bytes}MB for megabytes"
        ));
    }
    Ok(bytes)
}

/// Parses an age from which records are deleted. It refuses a point that may separate thousands.
///
/// # Errors
/// Returns a sentence with the exact spelling of each meaning.
pub fn parse_age_limit(text: &str) -> Result<Duration, String> {
    let age = parse_duration(text)?;
    refuse_thousands(text.trim(), &show_duration(age).replace(' ', ""))?;
    Ok(age)
}

/// Refuses a number such as `1.000`. `as_fraction` is another spelling of the text, if it is a fraction.
fn refuse_thousands(text: &str, as_fraction: &str) -> Result<(), String> {
    if let Some((whole, rest)) = text.split_once('.')
        && matches!(whole.parse(), Ok(1..1000_u16))
        && rest.bytes().take_while(u8::is_ascii_digit).count() == 3
    {
        return Err(format!(
            "the point in {text} may separate thousands: write {whole}{rest} for that, or {as_fraction} for a fraction"
        ));
    }
    Ok(())
}

/// Returns a duration in the words of [`parse_duration`], such as `6months` or `1h 30m`.
pub fn show_duration(duration: Duration) -> String {
    humantime::format_duration(duration).to_string()
}

/// Returns a size for people, such as `1.5 GiB`.
pub fn show_size(bytes: u64) -> String {
    let is_decimal = bytes.is_multiple_of(1000) && !bytes.is_multiple_of(1 << 20);
    if is_decimal {
        ByteSize(bytes).display().si().to_string().replace(".0 ", " ")
    } else {
        show_binary_size(bytes)
    }
}

/// Returns a measured size for people. It is never decimal, so that several can be compared.
pub fn show_binary_size(bytes: u64) -> String {
    ByteSize(bytes).display().iec().to_string().replace(".0 ", " ")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn durations_in_common_spellings() {
        for text in
            ["90min", "1h30m", " 1 h 30 min ", "1.5h", "1,5h", "0s 5400000000µs", "1H 30 Minutes"]
        {
            assert_eq!(parse_duration(text), Ok(Duration::from_mins(90)), "{text}");
        }
        for text in ["7d", "7D", "7 Days", "7\u{a0}days", "1w", "168h\r"] {
            assert_eq!(parse_duration(text), Ok(Duration::from_hours(7 * 24)), "{text}");
        }
        assert_eq!(parse_duration("0"), Ok(Duration::ZERO));
        assert_eq!(parse_duration("500MS"), Ok(Duration::from_millis(500)));
        let shown = ["6m", "6M"].map(|text| show_duration(parse_duration(text).unwrap()));
        assert_eq!(shown, ["6m", "6months"]);
    }

    #[test]
    fn a_duration_is_not_guessed() {
        assert!(parse_duration("90").unwrap_err().ends_with("it needs a unit"));
        let huge = "99999999999999999999 bananas";
        for text in [
            "", "h", "1h 30", "1 5s", "0 5s", "1,500h", "-1s", "1.5ns", "1H30M", "1h30M", "0!",
            huge,
        ] {
            assert!(parse_duration(text).unwrap_err().contains("is not a duration"), "{text}");
        }
    }

    #[test]
    fn an_endless_duration_overflows_nothing() {
        for text in
            ["18446744073709551615s1000ms", "18446744073709551615d", "99999999999999999999s"]
        {
            assert_eq!(parse_duration(text), Ok(FOREVER), "{text}");
        }
    }

    #[test]
    fn sizes_in_common_spellings() {
        for (texts, bytes, shown) in [
            (&["1TB", "1 tb", "1T", "1000GB"][..], 1_000_000_000_000, "1 TB"),
            (&["1TiB", "1Ti"], 1 << 40, "1 TiB"),
            (&["1.5GiB", "1536 MiB", "1,5GiB", "1,50 Gi"], 3 << 29, "1.5 GiB"),
            (&["10Gi", "10gib"], 10 << 30, "10 GiB"),
            (&["10gb", "10G", " 10 GB ", "10\u{a0}GB"], 10_000_000_000, "10 GB"),
            (&["4096", "4096B", "4KiB"], 4096, "4 KiB"),
        ] {
            texts.iter().for_each(|text| assert_eq!(parse_size(text), Ok(bytes), "{text}"));
            assert_eq!(show_size(bytes), shown);
        }
        for text in [
            "",
            "GB",
            "1.5",
            "1,5",
            "500.0",
            "1,500GB",
            "1,50,000",
            "-1",
            "64 bananas",
            "1 5GB",
            "99999999999TB",
        ] {
            assert!(parse_size(text).unwrap_err().contains("is not a size"), "{text}");
        }
    }

    #[test]
    fn a_doubtful_size_names_its_cause() {
        assert!(parse_size("1,024MB").unwrap_err().contains("the comma is ambiguous"));
        assert!(
            parse_size_limit("500").unwrap_err().ends_with("write 500B, or 500MB for megabytes")
        );
        let why = parse_size_limit("1.000MB").unwrap_err();
        assert!(why.ends_with("write 1000MB for that, or 1000000B for a fraction"), "{why}");
        let why = parse_age_limit("1.500s").unwrap_err();
        assert!(why.ends_with("write 1500s for that, or 1s500ms for a fraction"), "{why}");
        for text in ["500B", "1000000", "1.5GB", "0.125GB", "0"] {
            assert_eq!(parse_size_limit(text), parse_size(text), "{text}");
        }
    }

    proptest! {
        #![proptest_config(crate::seeded())]

        #[test]
        fn a_duration_reads_back(nanos in any::<u64>()) {
            let duration = Duration::from_nanos(nanos);
            prop_assert_eq!(parse_duration(&show_duration(duration)), Ok(duration));
        }

        #[test]
        fn any_text_is_read_or_refused(text in "([0-9]{0,21}[., ]?[0-9]{0,21}[a-zMµİ !]{0,3}){0,3}") {
            prop_assert!(parse_duration(&text).ok().is_none_or(|duration| duration <= FOREVER));
            prop_assert!(parse_size(&text).ok().is_none_or(|bytes| bytes < u64::MAX));
        }
    }
}
