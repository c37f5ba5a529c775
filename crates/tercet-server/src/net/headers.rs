//! The headers of a request, as types. One that is unreadable or repeated is an error.

use std::borrow::Cow;

use axum::http::{HeaderMap, header};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use mediatype::names::{_STAR, CHARSET, Q};
use mediatype::{MediaType, MediaTypeList, ReadParams as _};
use tercet_client::ApiError;

use crate::command::{invalid, quoted};

/// Returns the text of a header that a request has at most once.
///
/// # Errors
/// `INVALID` if it is there twice.
pub(crate) fn one<'a>(
    headers: &'a HeaderMap,
    name: &str,
) -> Result<Option<Cow<'a, str>>, ApiError> {
    let mut values = headers.get_all(name).iter();
    let Some(value) = values.next() else { return Ok(None) };
    if values.next().is_some() {
        return Err(invalid(format!("the header {name} is there twice")));
    }
    // curl sends letters beyond ASCII in UTF-8. Python and browsers send them in Latin-1.
    let bytes = value.as_bytes().trim_ascii();
    let latin1 = |_| bytes.iter().copied().map(char::from).collect();
    Ok(Some(std::str::from_utf8(bytes).map_or_else(latin1, Cow::Borrowed)))
}

/// Returns the meaning of a header, which must be `what`.
///
/// # Errors
/// `INVALID` if it is there twice, or if `parse` returns `None`.
pub(crate) fn parsed<T>(
    headers: &HeaderMap,
    name: &str,
    what: &str,
    parse: impl FnOnce(&str) -> Option<T>,
) -> Result<Option<T>, ApiError> {
    let Some(text) = one(headers, name)? else { return Ok(None) };
    let bad = || invalid(format!("the header {name} is {what}, and not {}", quoted(&text)));
    parse(text.trim()).map(Some).ok_or_else(bad)
}

/// Returns the number in a header.
pub(crate) fn number(headers: &HeaderMap, name: &str) -> Result<Option<u64>, ApiError> {
    parsed(headers, name, "a number", |text| text.parse().ok())
}

/// Refuses a request with a header that its route does not obey. Its sender would count on it.
pub(crate) fn absent(headers: &HeaderMap, name: &str) -> Result<(), ApiError> {
    let why = || invalid(format!("this request cannot obey the header {name}: leave it out"));
    if headers.contains_key(name) { Err(why()) } else { Ok(()) }
}

/// Returns the items of a header that is a list, and may therefore be repeated.
fn list(headers: &HeaderMap, name: &str) -> String {
    let values = headers.get_all(name).iter();
    values.map(|value| String::from_utf8_lossy(value.as_bytes())).collect::<Vec<_>>().join(",")
}

/// Returns the codings in `Content-Encoding`, in lower case and without `identity`.
pub(crate) fn codings(headers: &HeaderMap) -> Vec<String> {
    let list = list(headers, "content-encoding").to_ascii_lowercase();
    let codings = list.split(',').map(str::trim).filter(|name| !matches!(*name, "" | "identity"));
    codings.map(str::to_owned).collect()
}

/// The header `Content-Type`.
#[derive(Debug, Default)]
pub(crate) struct ContentType {
    /// The type without its parameters, in lower case. It is empty if the request has none.
    pub(crate) essence: String,
    /// Whether the parameter `charset` names UTF-16. No body is converted for its `charset`,
    /// because some libraries call all text Latin-1.
    pub(crate) is_utf16: bool,
}

impl ContentType {
    pub(crate) fn of(headers: &HeaderMap) -> Result<Self, ApiError> {
        let parse = |text: &str| {
            if text.is_empty() {
                return Some(Self::default());
            }
            let kind = MediaType::parse(text).ok()?;
            let charset = kind.get_param(CHARSET).map(|name| name.unquoted_str().to_lowercase());
            let is_utf16 = charset.is_some_and(|name| name.starts_with("utf-16"));
            let essence = text.split(';').next()?.trim_end().to_ascii_lowercase();
            Some(Self { essence, is_utf16 })
        };
        let what = "a media type such as application/json";
        Ok(parsed(headers, "Content-Type", what, parse)?.unwrap_or_default())
    }
}

/// Returns the offered type that `Accept` ranks highest; of equal ones, that which it names first.
/// If it allows none of them, the result is the first offer, unless it rules that out with `q=0`.
///
/// # Errors
/// `INVALID` if the header has no media type.
pub(crate) fn negotiate(
    headers: &HeaderMap,
    offers: &[&'static str],
) -> Result<Option<&'static str>, ApiError> {
    let text = list(headers, "accept");
    // Java's default has a `*` among proper types.
    let ranges: Vec<MediaType<'_>> = MediaTypeList::new(&text).flatten().collect();
    let bad = || invalid(format!("the header Accept is a list of media types: {}", quoted(&text)));
    if ranges.is_empty() && !matches!(text.trim(), "" | "*") {
        return Err(bad());
    }
    let mut best: Option<RankedOffer> = None;
    let mut fallback = Some(offers[0]);
    for &offer in offers {
        let Some((place, range)) = closest(&ranges, offer) else { continue };
        let weight = weight_of(range).ok_or_else(bad)?;
        if weight == 0.0 {
            if fallback == Some(offer) {
                fallback = None;
            }
            continue;
        }
        let ranked = RankedOffer { offer, weight, place };
        if best.is_none_or(|best| ranked.beats(best)) {
            best = Some(ranked);
        }
    }
    Ok(best.map(|best| best.offer).or(fallback))
}

/// An offered type that `Accept` allows.
#[derive(Clone, Copy)]
struct RankedOffer {
    offer: &'static str,
    /// The `q` of the range that covers it.
    weight: f32,
    /// The place of that range in the header.
    place: usize,
}

impl RankedOffer {
    fn beats(self, other: Self) -> bool {
        self.weight > other.weight || (self.weight == other.weight && self.place < other.place)
    }
}

/// Returns the `q` of a range, or `None` if that is not a number from 0 to 1.
fn weight_of(range: &MediaType<'_>) -> Option<f32> {
    let Some(q) = range.get_param(Q) else { return Some(1.0) };
    let weight: f32 = q.unquoted_str().parse().ok()?;
    (0.0..=1.0).contains(&weight).then_some(weight)
}

/// Returns the most specific range that covers a type, with its place in the list.
fn closest<'a>(ranges: &'a [MediaType<'a>], offer: &str) -> Option<(usize, &'a MediaType<'a>)> {
    let offer = MediaType::parse(offer).expect("an offer is a media type");
    let covers = |range: &MediaType<'_>| match (range.ty == _STAR, range.subty == _STAR) {
        (true, _) => true,
        (false, true) => range.ty == offer.ty && range.suffix.is_none(),
        (false, false) => range.essence() == offer.essence(),
    };
    let covering = ranges.iter().enumerate().filter(|(_, range)| covers(range));
    covering.min_by_key(|(_, range)| (range.ty == _STAR, range.subty == _STAR))
}

/// Returns whether a request uses gRPC or gRPC-Web.
pub(crate) fn is_grpc(headers: &HeaderMap) -> bool {
    let kind = headers.get(header::CONTENT_TYPE).map_or(&[][..], |value| value.as_bytes());
    kind.starts_with(b"application/grpc")
}

/// Returns the token of a request. Programs that only know names and passwords, such as browsers,
/// send it as the password.
///
/// # Errors
/// Says what is wrong with the header, without quoting it.
pub(crate) fn token_of(headers: &HeaderMap) -> Result<Option<String>, &'static str> {
    const FORM: &str = "the header Authorization is \"Bearer TOKEN\", or Basic with the token as \
                        the password";
    let text = one(headers, "Authorization");
    let Some(text) = text.map_err(|_| "the header Authorization is there twice")? else {
        return Ok(None);
    };
    if text.eq_ignore_ascii_case("bearer") {
        return Err("the header Authorization has no token after Bearer: is its variable empty?");
    }
    let (kind, value) = text.split_once(' ').ok_or(FORM)?;
    let token = if kind.eq_ignore_ascii_case("bearer") {
        value.to_owned()
    } else if kind.eq_ignore_ascii_case("basic") {
        let pair = BASE64_STANDARD.decode(value.trim()).map_err(|_| FORM)?;
        let pair = String::from_utf8_lossy(&pair);
        let (_name, password) = pair.split_once(':').ok_or(FORM)?;
        password.to_owned()
    } else {
        return Err(FORM);
    };
    // The token may come from a file that an editor has saved.
    let token = tercet_text::decode(token.trim().as_bytes()).map_err(|_| FORM)?;
    Ok(Some(token.into_owned()))
}
