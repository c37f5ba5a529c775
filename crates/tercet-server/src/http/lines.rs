//! The parameter `lines` of an append: each line of the body is a record.

use bytes::Bytes;
use tercet_client::{ApiError, Reason};

/// Splits text into one record for each line. The end of the last line may be missing.
pub(super) fn split_lines(text: &Bytes, records_max: usize) -> Result<Vec<Bytes>, ApiError> {
    let lines = text.strip_suffix(b"\n").unwrap_or(text).split(|byte| *byte == b'\n');
    let count = lines.clone().count();
    if count > records_max {
        let why = format!("{count} records in one request; {records_max} are allowed");
        return Err(ApiError::new(Reason::TooLarge, why));
    }
    Ok(lines.map(|line| text.slice_ref(line.strip_suffix(b"\r").unwrap_or(line))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_become_records() {
        let records = |text: &'static str| split_lines(&text.into(), 3);
        assert_eq!(records("a\nb\n").unwrap(), ["a", "b"]);
        assert_eq!(records("a\r\n\n b").unwrap(), ["a", "", " b"]);
        assert_eq!(records("\n").unwrap(), [""]);
        assert_eq!(records("\n\n\n\n").unwrap_err().reason, Reason::TooLarge);
    }
}
