//! Bodies of JSON with several records.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use tercet_client::{ApiError, Reason};

use super::json;
pub(super) use super::lines::split_lines as lines;
use crate::command::invalid;

/// Returns the records of `{"records":[…]}`, of a list, or of one value.
pub(crate) fn unpack(body: &[u8], records_max: usize) -> Result<Vec<Bytes>, ApiError> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Wrapped<'a> {
        #[serde(borrow)]
        records: &'a RawValue,
    }
    json::check(body).map_err(invalid)?;
    let body = body.trim_ascii();
    let list = match body.first() {
        Some(b'[') => body,
        _ => match serde_json::from_slice::<Wrapped<'_>>(body) {
            Ok(wrapped) => wrapped.records.get().as_bytes(),
            Err(_) => return Ok(vec![record_of(body)?]),
        },
    };
    let no_list = |_| invalid("\"records\" is a list, such as [\"a\",\"b\"]");
    // A list of these takes no memory, however long it is.
    check_count(
        serde_json::from_slice::<Vec<IgnoredAny>>(list).map_err(no_list)?.len(),
        records_max,
    )?;
    let values: Vec<&RawValue> = serde_json::from_slice(list).map_err(no_list)?;
    values.iter().map(|value| record_of(value.get().as_bytes())).collect()
}

fn record_of(value: &[u8]) -> Result<Bytes, ApiError> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Binary {
        base64: String,
    }
    let record = match value.first() {
        Some(b'"') => serde_json::from_slice::<String>(value).map(Bytes::from),
        Some(b't' | b'f') => Ok(Bytes::copy_from_slice(value)),
        Some(b'{') => match serde_json::from_slice(value) {
            Ok(Binary { base64 }) => {
                let broken = |error| invalid(format!("the base64 of a record is broken: {error}"));
                Ok(BASE64_STANDARD.decode(base64).map_err(broken)?.into())
            }
            Err(error) => Err(error),
        },
        _ => serde_json::from_slice::<serde_json::Number>(value).map(|it| it.to_string().into()),
    };
    record.map_err(|_| {
        invalid(
            "this node has api.unpack_json, so a record is a string, a number, a boolean or \
             {\"base64\":…}: send other documents as application/x-ndjson",
        )
    })
}

fn check_count(count: usize, records_max: usize) -> Result<(), ApiError> {
    if count > records_max {
        let why = format!("{count} records in one request; {records_max} are allowed");
        return Err(ApiError::new(Reason::TooLarge, why));
    }
    Ok(())
}
