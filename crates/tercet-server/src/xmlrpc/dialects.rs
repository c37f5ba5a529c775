//! Rewrites the XML that clients send into the part of XML-RPC that the library `dxr` reads.
//!
//! Clients go beyond the specification with long integers and with dates in any form of ISO 8601.
//! Such a value becomes a string with the same characters, so its record is what was sent.

use quick_xml::Reader;
use quick_xml::events::Event;

/// The most nested elements.
const DEPTH_MAX: usize = 128;

/// The offsets of an element in the output.
struct LeafElement {
    /// Where its opening tag begins.
    start: usize,
    /// Where that tag ends.
    content: usize,
}

/// Returns the element `methodCall` of a document. The library would accept any root element, and
/// ignore what follows it.
///
/// # Errors
/// Says what is wrong, without quoting the document.
#[allow(
    clippy::wildcard_enum_match_arm,
    reason = "inside of the root, the library judges the rest"
)]
pub(super) fn normalise(text: &str) -> Result<String, &'static str> {
    const ROOT: &str = "it must have exactly one root element with that name";
    let mut reader = Reader::from_str(text);
    let position = |reader: &Reader<&[u8]>| {
        usize::try_from(reader.buffer_position()).expect("it is within the text")
    };
    let mut out = String::new();
    let mut depth = 0;
    // The innermost open element, as long as it has no children. Only such a one is rewritten.
    let mut leaf = None;
    loop {
        let from = position(&reader);
        let event = reader.read_event().map_err(|_| "its XML is not well-formed")?;
        let source = text.get(from..position(&reader)).ok_or("its XML is not well-formed")?;
        match event {
            Event::Eof if depth > 0 => return Err("it ends too early"),
            Event::Eof => return if out.is_empty() { Err(ROOT) } else { Ok(out) },
            Event::DocType(_) => return Err("it has a document type declaration"),
            Event::Comment(_) | Event::Decl(_) | Event::PI(_) => continue,
            Event::Text(_) if depth == 0 && source.trim().is_empty() => continue,
            Event::Start(_) if depth == DEPTH_MAX => return Err("it has more than 128 levels"),
            Event::Start(tag)
                if depth > 0 || (out.is_empty() && tag.name().as_ref() == "methodCall") =>
            {
                depth += 1;
                leaf = Some(LeafElement { start: out.len(), content: out.len() + source.len() });
            }
            _ if depth == 0 => return Err(ROOT),
            Event::End(tag) => {
                depth -= 1;
                if let Some(LeafElement { start, content }) = leaf.take()
                    && let Some(element) = rewritten(tag.name().as_ref(), &out[content..])?
                {
                    out.replace_range(start.., &element);
                    continue;
                }
            }
            Event::Empty(_) => leaf = None,
            _ => {}
        }
        out.push_str(source);
    }
}

/// Returns the element that the library must get in place of one without children, if any.
fn rewritten(name: &str, content: &str) -> Result<Option<String>, &'static str> {
    let text = content.trim_ascii();
    let as_string = || Some(format!("<string>{text}</string>"));
    Ok(match name {
        "value" if text.is_empty() => Some(format!("<value><string>{content}</string></value>")),
        // The library resolves references and CDATA.
        _ if text.contains(['&', '<']) => None,
        "int" | "i4" if text.parse::<i32>().is_ok() => None,
        "int" | "i4" | "i8" if text.parse::<i64>().is_ok() => Some(format!("<i8>{text}</i8>")),
        "int" | "i4" | "i8" if is_digits(text.strip_prefix('-').unwrap_or(text)) => as_string(),
        "int" | "i4" | "i8" => return Err("an int is not a whole number"),
        "dateTime.iso8601" if text.parse::<dxr::DateTime>().is_ok() => None,
        "dateTime.iso8601" if is_date(text) => as_string(),
        "dateTime.iso8601" => return Err("a date is not one such as 20240229T23:59:59"),
        _ => None,
    })
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Returns whether a text is a date and a time, with or without separators, a fraction and a zone.
fn is_date(text: &str) -> bool {
    let Some((date, time)) = text.split_once('T') else { return false };
    let (time, zone) = time.split_at(time.find(['Z', '+', '-']).unwrap_or(time.len()));
    let (time, fraction) = time.split_once(['.', ',']).unwrap_or((time, "0"));
    let offset = zone.strip_prefix(['+', '-']).map(|offset| offset.replace(':', ""));
    let is_zone = matches!(zone, "" | "Z")
        || offset.is_some_and(|offset| is_digits(&offset) && matches!(offset.len(), 2 | 4));
    let date = date.replace('-', "");
    let time = time.replace(':', "");
    is_zone
        && is_digits(fraction)
        && is_digits(&time)
        && time.len() == 6
        && format!("{date}T{}:{}:{}", &time[..2], &time[2..4], &time[4..])
            .parse::<dxr::DateTime>()
            .is_ok()
}
