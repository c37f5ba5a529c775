//! The parameters in the URL of a request, as a struct. One that is unknown, repeated or unreadable
//! is an error, because a typing error must not look like success.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::{Duration, SystemTime};

use axum::body::to_bytes;
use axum::extract::{FromRequest, FromRequestParts, Query, Request};
use axum::http::request::Parts;
use percent_encoding::percent_decode_str;
use serde::de::value::{Error, MapDeserializer};
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer};
use tercet_client::ApiError;
use tercet_text::{
    interpret_time, interpret_zoned_time, parse_age_limit, parse_duration, parse_size_limit,
    suspect_millis,
};

use super::path::stream_in;
use crate::command::{ListOrder, Listing, Target, invalid, quoted};
use crate::net::Problem;
use crate::service::warnings::warn;

/// Extracts the parameters. `T` must deny unknown fields.
pub(crate) struct Params<T>(pub(super) T);

impl<T: DeserializeOwned, S: Sync> FromRequestParts<S> for Params<T> {
    type Rejection = Problem;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self, Problem> {
        Ok(Self(parse(pairs_of(request)?)?))
    }
}

/// The parameters that a route of records takes only if its path names a stream.
pub(crate) trait OfStream: DeserializeOwned {
    const NAMES: &[&str];
}

/// Extracts the parameters `T` of a route of records. If the path names a stream, it also extracts that,
/// with the parameters `X`.
pub(crate) struct RecordParams<T, X>(pub(super) T, pub(super) Option<StreamInPath<X>>);

/// The stream that the path of a request names.
pub(crate) struct StreamInPath<X> {
    pub(super) target: Target,
    /// The parameters that only such a request has.
    pub(super) params: X,
}

impl<T: DeserializeOwned, X: OfStream, S: Sync> FromRequestParts<S> for RecordParams<T, X> {
    type Rejection = Problem;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self, Problem> {
        let pairs = pairs_of(request)?;
        let Some(target) = stream_in(request.uri.path())? else {
            return Ok(Self(parse(pairs)?, None));
        };
        let (own, shared) = pairs.into_iter().partition(|(name, _)| X::NAMES.contains(&&**name));
        // The error for an unknown parameter lists the known ones, but only those of `T`.
        let shared = parse(shared).map_err(|mut error| {
            if error.message.starts_with("unknown parameter") {
                error.message.extend(X::NAMES.iter().map(|name| format!(", \"{name}\"")));
            }
            error
        })?;
        Ok(Self(shared, Some(StreamInPath { target, params: parse(own)? })))
    }
}

fn pairs_of(request: &Parts) -> Result<Vec<(String, String)>, ApiError> {
    // `Query` would replace such bytes, and so change a record key.
    if percent_decode_str(request.uri.query().unwrap_or_default()).decode_utf8().is_err() {
        let why = "the parameters are not UTF-8: send text. A binary record key needs base64 in /v1/append";
        return Err(invalid(why));
    }
    let Query(pairs) =
        Query::try_from_uri(&request.uri).map_err(|error| invalid(error.body_text()))?;
    Ok(pairs)
}

/// Warns of parameters in a request that takes none and changes nothing.
pub(crate) struct NoParams;

impl<S: Sync> FromRequestParts<S> for NoParams {
    type Rejection = Infallible;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self, Infallible> {
        let pairs = request.uri.query().unwrap_or_default().split('&');
        let names = pairs.filter_map(|pair| pair.split('=').next());
        for name in names.filter(|name| !matches!(*name, "" | "_")) {
            warn(format!("the parameter {} is ignored: this request takes none", quoted(name)));
        }
        Ok(Self)
    }
}

/// Refuses a body, because it would hold parameters that were meant for the URL.
pub(crate) struct NoBody;

impl<S: Sync> FromRequest<S> for NoBody {
    type Rejection = Problem;

    async fn from_request(request: Request, _: &S) -> Result<Self, Problem> {
        // Some libraries send an empty document in place of no body.
        match to_bytes(request.into_body(), 64).await.as_deref().map(<[u8]>::trim_ascii) {
            Ok(b"" | b"{}" | b"null") => Ok(Self),
            _ => Err(invalid("this request takes no body: put its parameters into the URL").into()),
        }
    }
}

/// Reads names and values into a struct, and words serde's errors for parameters.
pub(super) fn parse<T: DeserializeOwned>(mut pairs: Vec<(String, String)>) -> Result<T, ApiError> {
    // jQuery adds this one to get past caches.
    pairs.retain(|(name, _)| name != "_");
    let mut names = BTreeSet::new();
    for (name, _) in &pairs {
        if !names.insert(name) {
            return Err(invalid(format!("the parameter {} is there twice", quoted(name))));
        }
    }
    let pairs = MapDeserializer::<_, Error>::new(pairs.into_iter());
    serde_path_to_error::deserialize(pairs).map_err(|error| {
        let why = error.inner().to_string().replacen("unknown field", "unknown parameter", 1);
        let why = why.replacen("missing field", "missing parameter", 1).replace('`', "\"");
        let is_named = why.starts_with("unknown parameter") || why.starts_with("missing parameter");
        let why = if is_named { why } else { format!("the parameter {}: {why}", error.path()) };
        invalid(tercet_text::visible(&why))
    })
}

/// Reads a parameter that is present with `parse`. Serde's default covers one that is absent.
fn with<'de, D: Deserializer<'de>, T>(
    from: D,
    parse: impl FnOnce(&str) -> Result<T, String>,
) -> Result<Option<T>, D::Error> {
    parse(&String::deserialize(from)?).map(Some).map_err(D::Error::custom)
}

pub(super) fn text<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    String::deserialize(from).map(Some)
}

pub(super) fn number<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    with(from, parse_number)
}

/// Returns the filter and the order of a list. `after` is a name, so it continues only a list by
/// name.
pub(super) fn listing(
    contains: Option<&str>,
    skip: Option<u64>,
    order: ListOrder,
    after: Option<&str>,
) -> Result<Listing, ApiError> {
    if order != ListOrder::Name && after.is_some_and(|after| !after.is_empty()) {
        return Err(invalid("after goes only with sort=name: use skip for the next page"));
    }
    Ok(Listing::new(contains.unwrap_or_default(), order, saturated(skip.unwrap_or(0)) as usize))
}

pub(super) fn saturated(number: u64) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

fn parse_number(text: &str) -> Result<u64, String> {
    text.parse().map_err(|_| format!("{} is not a number", quoted(text)))
}

/// Reads a flag as JavaScript, Python and PHP write it.
pub(super) fn flag<'de, D: Deserializer<'de>>(from: D) -> Result<bool, D::Error> {
    parse_flag(&String::deserialize(from)?).map_err(D::Error::custom)
}

/// Reads a flag that is also true without a value.
pub(super) fn bare_flag<'de, D: Deserializer<'de>>(from: D) -> Result<bool, D::Error> {
    let text = String::deserialize(from)?;
    if text.is_empty() { Ok(true) } else { parse_flag(&text).map_err(D::Error::custom) }
}

/// Reads such a flag where its absence means something else than false.
pub(super) fn some_flag<'de, D: Deserializer<'de>>(from: D) -> Result<Option<bool>, D::Error> {
    bare_flag(from).map(Some)
}

/// Reads a time with its unit, as milliseconds.
pub(super) fn duration_ms<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    with(from, |text| parse_duration(text).map(crate::command::steps::millis))
}

fn parse_flag(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "1" => Ok(true),
        "false" | "0" => Ok(false),
        _ => Err(format!("{} is not true or false", quoted(text))),
    }
}

/// Reads a node such as `n4` or `4`.
pub(super) fn slot<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u8>, D::Error> {
    with(from, |text| {
        let slot = text.strip_prefix('n').unwrap_or(text).parse();
        slot.map_err(|_| format!("{} is no node, such as n2", quoted(text)))
    })
}

/// Parses `older-than`. It needs a unit, because records are deleted by it.
pub(super) fn age(text: &str) -> Result<Duration, ApiError> {
    parse_age_limit(text).map_err(|why| {
        let advice =
            text.parse::<u64>().map_or(String::new(), |seconds| format!(", as in {seconds}s"));
        invalid(format!("the parameter older-than: {why}{advice}"))
    })
}

/// Reads a time, a date, or milliseconds since 1970.
pub(super) fn time<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    with(from, |text| {
        let (ms, note) = if let Ok(ms) = text.parse() {
            (ms, suspect_millis(ms))
        } else {
            let time = with_plus(text, interpret_time)?;
            (time.ms, time.note)
        };
        if let Some(note) = note {
            warn(note);
        }
        Ok(ms)
    })
}

/// Reads the time to which a request moves offsets. It refuses a text of which [`time`] only warns.
pub(super) fn exact_time<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    with(from, |text| match text.parse() {
        Ok(ms) => match suspect_millis(ms) {
            Some(why) => {
                Err(format!("{why}. If that time is meant, send it as a text with its zone"))
            }
            None => Ok(ms),
        },
        Err(_) => with_plus(text, interpret_zoned_time),
    })
}

/// Reads a time. The `+` of its zone arrives as a space, unless the client has escaped it.
fn with_plus<T>(text: &str, read: fn(&str, SystemTime) -> Result<T, String>) -> Result<T, String> {
    let now = SystemTime::now();
    let why = match read(text, now) {
        Ok(time) => return Ok(time),
        Err(why) => why,
    };
    // In `2026-12-24 18:00` the last word is no zone.
    if interpret_time(text, now).is_ok() {
        return Err(why);
    }
    let Some((time, zone)) = text.rsplit_once(' ') else { return Err(why) };
    read(&format!("{time}+{zone}"), now).map_err(|_| why)
}

/// Reads a limit of retention. The result is 0 for `none`. The number 0 is refused, because it
/// could mean that all is kept, or nothing.
fn limit<'de, D: Deserializer<'de>>(
    from: D,
    parse: impl FnOnce(&str) -> Result<u64, String>,
) -> Result<Option<u64>, D::Error> {
    with(from, |text| {
        if text.eq_ignore_ascii_case("none") {
            return Ok(0);
        }
        match parse(text) {
            Ok(0) => Err("a limit is more than 0: say none to keep everything".to_owned()),
            limit => limit.map_err(|why| format!("{why}; none stands for no limit")),
        }
    })
}

pub(super) fn age_limit<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    limit(from, |text| parse_age_limit(text).map(crate::command::steps::millis))
}

pub(super) fn size_limit<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    limit(from, parse_size_limit)
}

pub(super) fn count_limit<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    limit(from, parse_number)
}

/// Reads how long to wait. A number without a unit means seconds.
pub(super) fn wait<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Duration>, D::Error> {
    with(from, |text| {
        let is_bare = text.parse::<f64>().is_ok_and(f64::is_finite);
        parse_duration(&if is_bare { format!("{text}s") } else { text.to_owned() })
    })
}

/// Reads a timeout as [`wait`] does. It refuses 0, which many programs take for no limit.
pub(super) fn timeout<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Duration>, D::Error> {
    match wait(from)? {
        Some(Duration::ZERO) => Err(D::Error::custom("nothing is done in no time: leave it out")),
        timeout => Ok(timeout),
    }
}

#[cfg(test)]
mod tests {
    use serde::de::value::StrDeserializer;

    use super::*;
    use crate::service::warnings::collect;

    #[test]
    fn a_time_is_exact_or_has_a_warning() {
        for (text, ms, warnings) in [
            ("1798135200000", 1_798_135_200_000, 0),
            ("2026-12-24T19:00 01:00", 1_798_135_200_000, 0),
            ("2026-12-24T19:00:00 01:00", 1_798_135_200_000, 0),
            ("2026-12-24 19:00:00.0 01", 1_798_135_200_000, 0),
            ("2026-12-24 18:00", 1_798_135_200_000, 1),
            ("1798135200", 1_798_135_200, 1),
            ("20261224", 20_261_224, 1),
            ("2026", 2026, 1),
        ] {
            let (read, said) = collect(|| time(StrDeserializer::<Error>::new(text)));
            assert_eq!((read, said.len()), (Ok(Some(ms)), warnings), "{text}");
        }
    }

    #[test]
    fn a_change_takes_no_time_that_needs_a_guess() {
        let read = |text| exact_time(StrDeserializer::<Error>::new(text));
        for text in ["1798135200000", "2026-12-24T19:00 01:00", "2026-12-24T18:00Z"] {
            assert_eq!(read(text), Ok(Some(1_798_135_200_000)), "{text}");
        }
        for text in ["2026-12-24 18:00", "2026-12-24", "1798135200", "20261224"] {
            assert!(read(text).is_err(), "{text}");
        }
    }

    #[test]
    fn an_age_needs_a_unit() {
        assert_eq!(age("1d"), Ok(Duration::from_hours(24)));
        assert!(age("86400").unwrap_err().message.ends_with("it needs a unit, as in 86400s"));
    }
}
