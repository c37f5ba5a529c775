//! XML-RPC, for clients that have nothing else, such as Python's `xmlrpc.client`.
//!
//! [`methods`] lists everything that can be called; `system.listMethods` uses it, too. The library
//! `dxr` reads and writes XML-RPC. This file has the methods. `values.rs` converts
//! between values and records, and `faults.rs` makes faults of errors. Like every protocol, it uses
//! the node only through [`crate::service`].

mod dialects;
mod faults;
#[cfg(feature = "lab")]
mod lab;
mod values;

use std::borrow::Cow;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Instant;

use axum::Extension;
use axum::body::Body;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use dxr::{Fault, FaultResponse, MethodCall, MethodResponse, Value};
use tercet_client::{ApiError, Outcome, Reason};
use tercet_replica::{Record, RequestName};
use tercet_streams::{Operation, Start, StreamRecord};

use self::faults::{BAD_ENCODING, NOT_A_CALL, UNKNOWN_METHOD, bad_params, fault_in_call, fault_of};
use self::values::{
    number, positive, record_of, record_to_value, status_to_value, structure, text,
};
use crate::budget::Reservation;
use crate::command::{Page, ReadSource, Submission};
use crate::net::Problem;
use crate::net::body::{unsupported, whole_body};
use crate::net::headers::{self, ContentType};
use crate::security::{Principal, Right, Scope};
use crate::service::rights::allow;
use crate::service::write::intake;
use crate::service::{Context, Cursor, Mode};

/// The result of `SubmitValue`. Clients compare it letter by letter.
const SUCCESS: &str = "Success: Value logged and distributed.";
/// How many records `GetLog` returns by default, and at most.
const LOG_LIMIT_DEFAULT: u64 = 1000;
const LOG_LIMIT_MAX: u64 = 10_000;
/// The most bytes of values in one answer.
const LOG_BYTES: u64 = 4 << 20;
/// Bodies with more bytes than this are parsed on a thread for blocking work.
const LONG: usize = 64 << 10;

type MethodFuture = Pin<Box<dyn Future<Output = Result<Value, Fault>> + Send>>;

/// A method that clients can call.
pub(crate) struct Method {
    pub(crate) name: &'static str,
    /// The ways to call the method. Each lists the type of the result, then the types of the
    /// parameters.
    pub(crate) signatures: &'static [&'static str],
    pub(crate) help: &'static str,
    /// The right that the caller needs in a cluster with a secret.
    pub(crate) right: Right,
    pub(crate) call: fn(Context, Vec<Value>) -> MethodFuture,
}

/// The methods for the log.
static METHODS: [Method; 4] = [
    Method {
        name: "SubmitValue",
        signatures: &[
            "string int",
            "string string",
            "string boolean",
            "string double",
            "string base64",
            "string dateTime.iso8601",
            "string nil",
            "string int string",
            "string string string",
            "string boolean string",
            "string double string",
            "string base64 string",
            "string dateTime.iso8601 string",
            "string nil string",
        ],
        help: "SubmitValue(value[, key]): appends the value's plain text as one record and returns \
               when it is on disk on a majority of the nodes. With a key of 1 to 64 characters the \
               call can be repeated: the record is appended once.",
        right: Right::Append,
        call: |context, params| Box::pin(submit_value(context, params)),
    },
    Method {
        name: "GetLeader",
        signatures: &["struct"],
        help: "GetLeader(): the leader that this node knows, as {node, address}; a fault NO_LEADER \
               if it knows none.",
        right: Right::Monitor,
        call: |context, params| Box::pin(get_leader(context, params)),
    },
    Method {
        name: "GetStatus",
        signatures: &["struct"],
        help: "GetStatus(): how this node sees itself and its peers.",
        right: Right::Monitor,
        call: |context, params| Box::pin(get_status(context, params)),
    },
    Method {
        name: "GetLog",
        signatures: &["array", "array int", "array int int"],
        help: "GetLog([from[, limit]]): committed records from a sequence number on (1 if not \
               given), at most limit (1000 if not given, 10000 at most) and about 4 MiB, as \
               {seq, value}: a string, or base64 if XML cannot carry it as text.",
        right: Right::Read,
        call: |context, params| Box::pin(get_log(context, params)),
    },
];

/// The methods that describe the others.
static SYSTEM_METHODS: [Method; 3] = [
    Method {
        name: "system.listMethods",
        signatures: &["array"],
        help: "system.listMethods(): the names of all methods.",
        right: Right::Read,
        call: |context, params| {
            Box::pin(async move { list_methods(lab::methods(&context), &params) })
        },
    },
    Method {
        name: "system.methodHelp",
        signatures: &["string string"],
        help: "system.methodHelp(name): what a method does.",
        right: Right::Read,
        call: |context, params| {
            Box::pin(async move { method_help(lab::methods(&context), &params) })
        },
    },
    Method {
        name: "system.methodSignature",
        signatures: &["array string"],
        help: "system.methodSignature(name): the ways to call a method, each a list of the type of \
               the result and those of the parameters.",
        right: Right::Read,
        call: |context, params| {
            Box::pin(async move { method_signature(lab::methods(&context), &params) })
        },
    },
];

/// Call a method of XML-RPC
///
/// `system.listMethods` names the methods. Each has its own right.
#[cfg_attr(test, utoipa::path(
    post, path = "", operation_id = "callXmlRpc",
    request_body(content = String, content_type = "text/xml", description = "A methodCall."),
    responses((status = 200, body = String, content_type = "text/xml",
        description = "A methodResponse. A fault has the reason and the outcome.")),
))]
pub(super) async fn call(
    context: Context,
    Extension(caller): Extension<Arc<Principal>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let ContentType { essence, .. } = ContentType::of(&headers)?;
    if !matches!(essence.as_str(), "text/xml" | "application/xml") {
        return Err(unsupported(
            "XML-RPC is spoken here, with the content type text/xml; records go to /v1/records",
        ));
    }
    let (body, taken) = whole_body(&context, &headers, body, None).await?;
    headers::absent(&headers, "Expect-Next")?;
    let key = headers::one(&headers, "Idempotency-Key")?;
    let answer = match decode_reserved(body, taken).await {
        Ok(call) => dispatch(&context, &caller, &headers, call, key).await,
        Err(fault) => Err(fault),
    };
    let text = encode(answer);
    Ok(([(header::CONTENT_TYPE, "text/xml; charset=utf-8")], text).into_response())
}

/// A method's name and parameters, as the client has sent them.
#[derive(Debug)]
struct DecodedCall {
    name: String,
    params: Vec<Value>,
}

/// Decodes a call, and then frees the body and its memory. A long one would hold up other clients,
/// so it gets a thread for blocking work.
async fn decode_reserved(body: Bytes, taken: Reservation) -> Result<DecodedCall, Fault> {
    let is_short = body.len() <= LONG;
    let decode = move || {
        let _taken = taken;
        decode(&body)
    };
    if is_short {
        return decode();
    }
    tokio::task::spawn_blocking(decode).await.unwrap_or_else(|_| {
        let error = ApiError::new(Reason::Internal, "the request could not be read");
        Err(fault_of(&error.with_outcome(Outcome::NotAppended)))
    })
}

/// Runs a method if the caller may. The `key` of the headers counts for a submit that has none.
async fn dispatch(
    context: &Context,
    caller: &Principal,
    headers: &HeaderMap,
    call: DecodedCall,
    key: Option<Cow<'_, str>>,
) -> Result<Value, Fault> {
    let DecodedCall { name, mut params } = call;
    let method = called_method(context, caller, headers, &name)?;
    let lacks_key = name == "SubmitValue" && params.len() == 1;
    if lacks_key && let Some(key) = key {
        params.push(Value::String(key.into_owned()));
    }
    (method.call)(context.clone(), params).await
}

/// Returns the methods of a node that offers these of the lab.
fn methods(lab: &'static [Method]) -> impl Iterator<Item = &'static Method> {
    METHODS.iter().chain(lab).chain(&SYSTEM_METHODS)
}

fn find(lab: &'static [Method], name: &str) -> Result<&'static Method, Fault> {
    methods(lab).find(|method| method.name == name).ok_or_else(|| {
        fault_in_call(UNKNOWN_METHOD, "there is no such method: see system.listMethods")
    })
}

/// Returns the method with this name, if the caller may call it.
fn called_method(
    context: &Context,
    caller: &Principal,
    headers: &HeaderMap,
    name: &str,
) -> Result<&'static Method, Fault> {
    let method = find(lab::methods(context), name)?;
    // In a cluster with a secret, the port has refused each caller without a name. In one without,
    // nobody has rights, and only the methods that stage failures are guarded: by the lab's token.
    if caller.name.is_anonymous() {
        lab::check_token(context, headers, name)?;
        return Ok(method);
    }
    let default = ReadSource::default().name;
    let scope = match name {
        "SubmitValue" | "GetLog" => Scope::Stream(&default),
        _ if name.starts_with("system.") => Scope::Any,
        _ => Scope::Cluster,
    };
    allow(&context.node, caller, method.right, scope, format_args!("{name}"))
        .map_err(|error| fault_of(&error))?;
    Ok(method)
}

async fn submit_value(context: Context, params: Vec<Value>) -> Result<Value, Fault> {
    let mut params = params.into_iter();
    let (value, key) = match (params.next(), params.next(), params.next()) {
        (Some(value), None, None) => (value, None),
        (Some(value), Some(Value::String(key)), None) => (value, Some(key)),
        _ => {
            return Err(bad_params(
                "SubmitValue takes a value and, if it may be repeated, a key, which is a string",
            ));
        }
    };
    let record = record_of(value)?;
    let name = match key {
        Some(key) => intake::key(&key).map_err(|error| fault_of(&error))?,
        None => RequestName::None,
    };
    let append = [Operation::of_values(vec![record], None)];
    let begun = Instant::now();
    let submit = Submission::of(append, name, context.deadline(None));
    match context.submit(submit, context.node.budget.nothing(), begun).await {
        Ok(_) => Ok(Value::String(SUCCESS.to_owned())),
        Err(error) => Err(fault_of(&error)),
    }
}

async fn get_leader(context: Context, params: Vec<Value>) -> Result<Value, Fault> {
    takes_nothing(&params)?;
    let status = context.node.status().await.map_err(|error| fault_of(&error))?;
    let Some(leader) = status.leader else {
        return Err(fault_of(&ApiError::new(Reason::NoLeader, "no leader is known")));
    };
    if status.leader_address.is_empty() {
        let why = format!("n{leader} leads, but this node has not learned its address yet");
        return Err(fault_of(&ApiError::new(Reason::NoLeader, why)));
    }
    let address = text(&status.leader_address);
    Ok(structure([("node", number(leader.into())), ("address", address)]))
}

async fn get_status(context: Context, params: Vec<Value>) -> Result<Value, Fault> {
    takes_nothing(&params)?;
    let status = context.node.status().await.map_err(|error| fault_of(&error))?;
    Ok(status_to_value(&status))
}

async fn get_log(context: Context, params: Vec<Value>) -> Result<Value, Fault> {
    let numbers: Option<Vec<u64>> = params.iter().map(positive).collect();
    let Some(numbers) = numbers.filter(|numbers| numbers.len() <= 2) else {
        return Err(bad_params("GetLog takes the first sequence number and a limit, from 1 on"));
    };
    let from = numbers.first().map_or(Start::First, |from| Start::Seq(*from));
    let limit = numbers.get(1).map_or(LOG_LIMIT_DEFAULT, |limit| LOG_LIMIT_MAX.min(*limit));
    let is_linearizable = true;
    let mode = Mode::new(is_linearizable, context.deadline(None));
    let mut cursor =
        Cursor::of_client(context.node, ReadSource::default(), from).with_pages(limit, LOG_BYTES);
    cursor.open(mode).await.map_err(|error| fault_of(&error))?;
    cursor.check_start().map_err(|error| fault_of(&error))?;
    let measure = |Page { records, .. }| {
        let bytes = records.iter().map(xml_bytes).sum();
        (records, bytes)
    };
    let read = cursor.read_as(Mode::local(), measure).await.map_err(|error| fault_of(&error))?;
    let records = read.body.into_iter().map(Record::from);
    Ok(Value::Array(records.map(|record| record_to_value(&record)).collect()))
}

/// Returns about the most bytes that a record takes in an answer, escaped or as base64.
fn xml_bytes(record: &StreamRecord) -> usize {
    let value = record.value.as_deref().unwrap_or_default();
    let escaped = value.iter().filter(|byte| matches!(byte, b'<' | b'>' | b'&' | b'"' | b'\''));
    // The tags take about 200 bytes. An escape such as `&quot;` adds up to 5, and base64 a third.
    200 + value.len() + (5 * escaped.count()).max(value.len() / 3)
}

fn list_methods(lab: &'static [Method], params: &[Value]) -> Result<Value, Fault> {
    takes_nothing(params)?;
    Ok(Value::Array(methods(lab).map(|method| text(method.name)).collect()))
}

fn method_help(lab: &'static [Method], params: &[Value]) -> Result<Value, Fault> {
    Ok(text(named_in(lab, params)?.help))
}

fn method_signature(lab: &'static [Method], params: &[Value]) -> Result<Value, Fault> {
    let types = |signature: &&str| Value::Array(signature.split(' ').map(text).collect());
    Ok(Value::Array(named_in(lab, params)?.signatures.iter().map(types).collect()))
}

/// Returns the method whose name is the only parameter.
fn named_in(lab: &'static [Method], params: &[Value]) -> Result<&'static Method, Fault> {
    match params {
        [Value::String(name)] => find(lab, name),
        _ => Err(bad_params("the one parameter is the name of a method")),
    }
}

pub(crate) fn takes_nothing(params: &[Value]) -> Result<(), Fault> {
    if params.is_empty() { Ok(()) } else { Err(bad_params("this method takes no parameters")) }
}

/// Decodes the name and the parameters of a call. This is safe for any input: the parser expands no
/// entities and accepts at most 128 nested elements.
fn decode(body: &[u8]) -> Result<DecodedCall, Fault> {
    let text = tercet_text::decode(body)
        .map_err(|why| fault_in_call(BAD_ENCODING, &format!("the body cannot be read: {why}")))?;
    let no_call = |why: &str| {
        fault_in_call(NOT_A_CALL, &format!("the body is not an XML-RPC methodCall: {why}"))
    };
    let xml = dialects::normalise(&text).map_err(no_call)?;
    // The library's error contains the whole request, which must not be sent back or logged.
    let call = MethodCall::from_xml(&xml).map_err(|_| {
        no_call("an element is missing or unknown, or a value does not fit its type")
    })?;
    Ok(DecodedCall { name: call.name.into_owned(), params: call.params })
}

fn encode(answer: Result<Value, Fault>) -> String {
    let xml = match answer {
        Ok(value) => MethodResponse { value }.to_xml(),
        Err(fault) => FaultResponse { fault }.to_xml(),
    };
    let xml = xml.expect("names and texts are checked, and the buffer grows");
    // `format!` would double the capacity for the last byte.
    ["<?xml version='1.0'?>\n", &xml, "\n"].concat()
}

/// Without the feature, no method is added.
#[cfg(not(feature = "lab"))]
mod lab {
    use axum::http::HeaderMap;
    use dxr::Fault;

    use crate::service::Context;
    use crate::xmlrpc::Method;

    pub(crate) const fn methods(_: &Context) -> &'static [Method] {
        &[]
    }

    pub(crate) const fn check_token(_: &Context, _: &HeaderMap, _: &str) -> Result<(), Fault> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::faults::{BAD_PARAMS, code_of};
    use super::values::{optional, text_of_double};
    use super::*;

    fn call_with(value: &str) -> String {
        format!(
            "<?xml version='1.0'?>\n<methodCall>\n<methodName>SubmitValue</methodName>\n<params>\n\
             <param>\n{value}\n</param>\n</params>\n</methodCall>\n"
        )
    }

    fn record(value: &str) -> Result<Bytes, Fault> {
        let DecodedCall { name, params } = decode(call_with(value).as_bytes())?;
        assert_eq!((name.as_str(), params.len()), ("SubmitValue", 1));
        record_of(params.into_iter().next().unwrap())
    }

    /// Each type as CPython writes it, a few as other clients do, and the record that it becomes.
    #[test]
    fn every_type_becomes_a_record() {
        for (value, expected) in [
            ("<value><int>1</int></value>", &b"1"[..]),
            ("<value><i4>-2147483648</i4></value>", b"-2147483648"),
            ("<value><i8>9223372036854775807</i8></value>", b"9223372036854775807"),
            ("<value><boolean>1</boolean></value>", b"True"),
            ("<value><boolean>0</boolean></value>", b"False"),
            ("<value><string>plain</string></value>", b"plain"),
            ("<value>untyped</value>", b"untyped"),
            ("<value></value>", b""),
            ("<value/>", b""),
            ("<value><string></string></value>", b""),
            ("<value><string/></value>", b""),
            ("<value><string>  two  blanks  </string></value>", b"  two  blanks  "),
            ("<value><string>  </string></value>", b"  "),
            ("<value>  two  blanks  </value>", b"  two  blanks  "),
            ("<value>\n<string>framed</string>\n</value>", b"framed"),
            ("<value><string>a\nb\tc</string></value>", b"a\nb\tc"),
            ("<value><string>a&#13;\n</string></value>", b"a\r\n"),
            ("<value><string>\x01</string></value>", b"\x01"),
            ("<value><string>&lt;&amp;&gt;]]&gt;</string></value>", b"<&>]]>"),
            ("<value><string>&#228;&#xe4;\u{e4}</string></value>", "äää".as_bytes()),
            ("<value><string><![CDATA[<x>]]>y<!-- z --></string></value>", b"<x>y"),
            ("<value><double>1.0</double></value>", b"1.0"),
            ("<value><double>-0.0</double></value>", b"-0.0"),
            ("<value><double>nan</double></value>", b"nan"),
            ("<value><double>-inf</double></value>", b"-inf"),
            ("<value><base64>\nAP8=\n</base64></value>", b"\x00\xff"),
            ("<value><base64></base64></value>", b""),
            (
                "<value><dateTime.iso8601>20240229T23:59:59</dateTime.iso8601></value>",
                b"20240229T23:59:59",
            ),
            ("<value><nil/></value>", b"None"),
            ("<value> </value>", b" "),
            ("<value>\r\n</value>", b"\n"),
            ("<value><int>9876543210</int></value>", b"9876543210"),
            ("<value><i4> +007 </i4></value>", b"7"),
            ("<value><int>-123456789012345678901</int></value>", b"-123456789012345678901"),
            (
                "<value><dateTime.iso8601>20240229T23:59:59+02:00</dateTime.iso8601></value>",
                b"20240229T23:59:59+02:00",
            ),
            (
                "<value><dateTime.iso8601>2024-02-29T23:59:59.120Z</dateTime.iso8601></value>",
                b"2024-02-29T23:59:59.120Z",
            ),
        ] {
            assert_eq!(record(value).as_deref(), Ok(expected), "{value}");
        }
    }

    #[test]
    fn a_value_is_a_scalar() {
        for value in [
            "<value><array><data></data></array></value>",
            "<value><array><data><value><int>1</int></value></data></array></value>",
            "<value><struct></struct></value>",
            "<value><struct><member><name>a</name><value>1</value></member></struct></value>",
        ] {
            let fault = record(value).unwrap_err();
            assert_eq!(fault.code(), -32602, "{value}");
            assert!(fault.string().contains("scalar"), "{fault}");
        }
    }

    #[test]
    fn doubles_are_printed_as_python_prints_them() {
        for (number, text) in [
            (0.0, "0.0"),
            (1.0, "1.0"),
            (-1.5, "-1.5"),
            (0.1 + 0.2, "0.30000000000000004"),
            (0.0001, "0.0001"),
            (0.00001, "1e-05"),
            (1.5e-5, "1.5e-05"),
            (123456789.125, "123456789.125"),
            (1e15, "1000000000000000.0"),
            (9007199254740993.0, "9007199254740992.0"),
            (1e16, "1e+16"),
            (1.25e22, "1.25e+22"),
            (-1e100, "-1e+100"),
            (f64::MAX, "1.7976931348623157e+308"),
            (5e-324, "5e-324"),
            (f64::INFINITY, "inf"),
            (f64::NEG_INFINITY, "-inf"),
            (f64::NAN, "nan"),
        ] {
            assert_eq!(text_of_double(number), text);
        }
    }

    /// Every value is the same after the library has written and read it.
    #[test]
    fn every_type_goes_out() {
        let through = |value: Value| {
            let xml = encode(Ok(value));
            MethodResponse::from_xml(&xml).unwrap().value
        };
        let log = |value: &'static [u8]| {
            through(record_to_value(&Record { seq: 1, value: Bytes::from_static(value) }))
        };
        let shown = |value| structure([("seq", Value::Integer(1)), ("value", value)]);
        for plain in ["", " ", "a\r\n\tb", "<&>]]>\"'", "\u{e4}\u{1f980}", "\u{85}\u{7f}\u{fffd}"] {
            assert_eq!(log(plain.as_bytes()), shown(Value::String(plain.to_owned())), "{plain:?}");
        }
        for bytes in [&b"\0"[..], b"a\x1bb", b"\xff", "\u{fffe}".as_bytes(), "\u{ffff}".as_bytes()]
        {
            assert_eq!(log(bytes), shown(Value::Base64(bytes.to_vec())), "{bytes:?}");
        }
        assert_eq!(through(number(2_147_483_647)), Value::Integer(i32::MAX));
        assert_eq!(through(number(2_147_483_648)), Value::Long(2_147_483_648));
        assert_eq!(through(number(u64::MAX)), Value::Long(i64::MAX));
        assert_eq!(through(optional(None)), Value::Nil);
    }

    #[test]
    fn what_is_no_call_is_a_fault() {
        let deep = "<value><array><data>".repeat(100_000);
        let bomb = "<!DOCTYPE x [<!ENTITY a \"aaaa\"><!ENTITY b \"&a;&a;\">]>".to_owned()
            + &call_with("<value><string>&b;</string></value>");
        let file = "<!DOCTYPE x [<!ENTITY a SYSTEM \"file:///etc/passwd\">]>".to_owned()
            + &call_with("<value><string>&a;</string></value>");
        for body in [
            "",
            "1",
            "\0",
            "{\"records\": [1]}",
            "<methodCall>",
            "<methodCall></methodCall>",
            "<methodResponse><params></params></methodResponse>",
            &call_with("<value>1</value>").replace("methodCall", "methodResponse"),
            &call_with("<value>1</value>").replace("methodCall", "methodCalls"),
            &(call_with("<value>1</value>") + "<more/>"),
            &(call_with("<value>1</value>") + "more"),
            &("more".to_owned() + &call_with("<value>1</value>")),
            &("<!DOCTYPE methodCall>".to_owned() + &call_with("<value>1</value>")),
            "<?xml",
            "<!-- <methodCall></methodCall>",
            &call_with("<value><int>one</int></value>"),
            &call_with("<value><int>1.5</int></value>"),
            &call_with(
                "<value><dateTime.iso8601>20230228T00:00:00 soon</dateTime.iso8601></value>",
            ),
            &call_with("<value><int></int></value>"),
            &call_with("<value><boolean>2</boolean></value>"),
            &call_with("<value><double>1,5</double></value>"),
            &call_with("<value><base64>?</base64></value>"),
            &call_with("<value><dateTime.iso8601>20230229T00:00:00</dateTime.iso8601></value>"),
            &call_with("<value><float>1</float></value>"),
            &call_with("<value><int>1</int><int>2</int></value>"),
            &call_with("<value><string>&secret;</string></value>"),
            &call_with("<value><string>secret"),
            &call_with(&deep),
            &call_with(&(deep.clone() + &"</data></array></value>".repeat(100_000))),
            &bomb,
            &file,
        ] {
            let fault = decode(body.as_bytes()).unwrap_err();
            let shown = &body[..body.len().min(300)];
            assert_eq!(fault.code(), -32700, "{shown}");
            let said = fault.string();
            assert!(said.starts_with("PARSE_ERROR: the body is not an XML-RPC methodCall: "));
            assert!(said.ends_with("(not appended)") && !said.contains("secret"), "{said}");
        }
    }

    #[test]
    fn a_call_may_be_framed() {
        let call = call_with("<value>1</value>");
        for body in [
            call.clone(),
            format!("\u{feff}{call}\r\n "),
            call.replace("<methodCall>", "<!-- <x> --><?pi?>\r\n<methodCall a='b'\t>"),
            call.replace("<?xml version='1.0'?>", " "),
            format!("{call}<!-- sent by hand -->\n"),
        ] {
            assert!(decode(body.as_bytes()).is_ok(), "{body}");
        }
    }

    #[test]
    fn a_request_is_utf8_or_has_a_byte_order_mark() {
        let call = |encoding: &str, text: &str| {
            let body = call_with(&format!("<value><string>{text}</string></value>"));
            body.replace("'?>", &format!("' encoding='{encoding}'?>"))
        };
        for declared in ["UTF-8", "iso-8859-1", "utf-16"] {
            assert_eq!(decode(call(declared, "ä").as_bytes()).unwrap().params, [text("ä")]);
        }
        let marked = format!("\u{feff}{}", call("utf-16", "ä"));
        let wide: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(decode(&wide).unwrap().params, [text("ä")]);
        let latin = call("iso-8859-1", "ä");
        let latin: Vec<u8> = latin.chars().map(|c| u8::try_from(c).unwrap()).collect();
        assert_eq!(decode(&latin).unwrap_err().code(), -32701);
        assert_eq!(decode(b"<methodCall>\xff").unwrap_err().code(), -32701);
    }

    /// The codes are stable. The documentation lists each of them with its name.
    #[test]
    fn faults_are_as_documented() {
        let page = include_str!("../../../../docs/reference/errors.md");
        let calls = [NOT_A_CALL, BAD_ENCODING, UNKNOWN_METHOD, BAD_PARAMS];
        let calls = calls.map(|kind| (kind.code, kind.name));
        let reasons = Reason::ALL.map(|reason| (code_of(reason), reason.as_str()));
        for (code, name) in calls.into_iter().chain(reasons) {
            assert!(page.contains(&format!("| `{name}` | {code} |")), "{code} {name}");
        }
        let error = ApiError::new(Reason::NoLeader, "no leader is known\0");
        let xml = encode(Err(fault_of(&error)));
        let fault = FaultResponse::from_xml(&xml).unwrap().fault;
        assert_eq!(fault.code(), 2);
        assert_eq!(fault.string(), "NO_LEADER: no leader is known? (not appended)");
    }

    #[test]
    fn methods_describe_themselves() {
        let page = include_str!("../../../../docs/reference/xml-rpc.md");
        let Ok(Value::Array(names)) = list_methods(&lab::METHODS, &[]) else { panic!("a list") };
        assert_eq!(names.len(), 15);
        let Ok(Value::Array(names)) = list_methods(&[], &[]) else { panic!("a list") };
        assert_eq!(names.len(), 7);
        for method in methods(&lab::METHODS) {
            assert!(page.contains(&format!("| `{}(", method.name)), "{}", method.name);
            assert!(method.help.starts_with(&format!("{}(", method.name)), "{}", method.name);
            let name = [text(method.name)];
            assert_eq!(method_help(&lab::METHODS, &name), Ok(text(method.help)));
            let Ok(Value::Array(ways)) = method_signature(&lab::METHODS, &name) else {
                panic!("a list")
            };
            assert_eq!(ways.len(), method.signatures.len());
            let is_hidden = method_help(&[], &name).is_err_and(|fault| fault.code() == -32601);
            assert_eq!(is_hidden, method.right == Right::Operate, "{}", method.name);
        }
        assert_eq!(method_help(&lab::METHODS, &[text("secret")]).unwrap_err().code(), -32601);
        assert!(
            !method_help(&lab::METHODS, &[text("secret")]).unwrap_err().string().contains("secret")
        );
        assert_eq!(method_help(&lab::METHODS, &[]).unwrap_err().code(), -32602);
        assert_eq!(list_methods(&lab::METHODS, &[Value::Nil]).unwrap_err().code(), -32602);
    }

    #[test]
    fn limits_are_positive_numbers() {
        assert_eq!(positive(&Value::Integer(1)), Some(1));
        assert_eq!(positive(&Value::Long(1 << 40)), Some(1 << 40));
        for bad in [Value::Integer(0), Value::Integer(-1), Value::Double(1.0), text("1")] {
            assert_eq!(positive(&bad), None);
        }
    }

    /// Returns a call as CPython writes it, with every type of value. The tests corrupt it.
    fn sample() -> Vec<u8> {
        let members = "<value><struct>\n<member>\n<name>a</name>\n<value><nil/></value></member>\n\
                       </struct></value>";
        let array = format!(
            "<value><array><data>\n<value><int>1</int></value>\n\
             <value><double>1.5</double></value>\n<value><base64>\nAP8=\n</base64></value>\n<value><boolean>1</boolean></value>\n\
             <value><dateTime.iso8601>20240229T23:59:59</dateTime.iso8601></value>\n{members}\n\
             <value><string>&lt;ä&#13;</string></value></data></array></value>"
        );
        call_with(&array).into_bytes()
    }

    /// Checks that any input becomes records or a fault, and that the fault can be written.
    fn survive(body: &[u8]) {
        let answer = decode(body).and_then(|DecodedCall { params, .. }| {
            params.into_iter().map(record_of).collect::<Result<Vec<_>, _>>()?;
            Ok(Value::Nil)
        });
        assert!(encode(answer).ends_with("Response>\n"));
        // Test the library alone, too, because most corrupt input is refused before it.
        let _ = MethodCall::from_xml(&String::from_utf8_lossy(body));
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 2000,
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn any_bytes_are_survived(body in vec(any::<u8>(), 0..500)) {
            survive(&body);
        }

        #[test]
        fn any_markup_is_survived(
            parts in vec(
                prop::sample::select(vec![
                    "<methodCall>", "</methodCall>", "<methodName>", "</methodName>", "<params>",
                    "</params>", "<param>", "</param>", "<value>", "</value>", "<value/>", "<int>",
                    "</int>", "<array>", "<data>", "</data>", "</array>", "<struct>", "<member>",
                    "<name>", "</name>", "</member>", "</struct>", "<nil/>", "<base64>", "&#0;",
                    "&#x110000;", "&lt;", "&", "<![CDATA[", "]]>", "<!--", "-->", "<?xml", "?>",
                    "<!DOCTYPE", "<double>", "1", "é", " ", "<a b='c'>", "<dateTime.iso8601>",
                ]),
                0..60,
            )
        ) {
            let parts = parts.concat();
            survive(parts.as_bytes());
            survive(format!("<methodCall>{parts}</methodCall>").as_bytes());
            survive(call_with(&format!("<value>{parts}</value>")).as_bytes());
        }

        #[test]
        fn spoilt_requests_are_survived(
            changes in vec((any::<prop::sample::Index>(), any::<u8>(), 0..4_u8), 1..8)
        ) {
            let mut body = sample();
            for (at, byte, kind) in changes {
                if body.is_empty() {
                    break;
                }
                let at = at.index(body.len());
                match kind {
                    0 => body[at] = byte,
                    1 => body.insert(at, byte),
                    2 => drop(body.remove(at)),
                    _ => body.truncate(at),
                }
            }
            survive(&body);
        }

        #[test]
        fn text_comes_back_as_it_was(value in "(?s).*") {
            let shown = MethodResponse::from_xml(&encode(Ok(text(&value)))).unwrap().value;
            let back = record_of(shown).unwrap();
            prop_assert_eq!(back, value);
        }

        #[test]
        fn doubles_read_back(bits in any::<u64>()) {
            let number = f64::from_bits(bits);
            let back: f64 = text_of_double(number).parse().unwrap();
            prop_assert!(back == number || (back.is_nan() && number.is_nan()));
        }
    }
}
