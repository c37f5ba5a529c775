//! Tests that everything in the lists of `released/` is still there. A list has one fact in each line, so
//! an addition changes no line.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use clap::{Command, CommandFactory as _};
use prost::Message as _;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorSet};
use serde_json::Value;
use tercet_client::v1;
use tercet_server::for_fuzzing::{ClientPort, HttpRequest};

use crate::cli::Args;
use crate::config::server_config;
use crate::serve::args::ServeArgs;

type Facts = BTreeSet<String>;

/// Returns the lists of this source, by the names of their files.
fn lists() -> [(&'static str, Facts); 7] {
    let mut program = Args::command().disable_help_subcommand(true);
    program.build();
    [
        ("commands.txt", commands("tercet", &program)),
        ("configuration.txt", keys("")),
        ("kafka.txt", kafka()),
        ("metrics.txt", metrics()),
        ("proto.txt", proto()),
        ("routes.txt", routes()),
        ("xml-rpc.txt", xml_rpc()),
    ]
}

#[test]
fn what_was_released_is_still_there() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../released");
    let mut lost = Vec::new();
    for (file, today) in lists() {
        let path = folder.join(file);
        if std::env::var_os("TERCET_NEW_RELEASE").is_some() {
            let text: String = today.iter().map(|fact| format!("{fact}\n")).collect();
            fs::write(&path, text).unwrap();
        }
        let released = fs::read_to_string(&path).unwrap();
        assert!(!released.is_empty(), "released/{file} is empty");
        let missing = released.lines().filter(|fact| !today.contains(*fact));
        lost.extend(missing.map(|fact| format!("{file}: {fact}")));
    }
    assert!(lost.is_empty(), "these are gone or changed, see released/README.md: {lost:#?}");
}

/// Lists a command and its subcommands with their arguments, short forms, variables and choices.
fn commands(path: &str, command: &Command) -> Facts {
    let mut facts = Facts::from([path.to_owned()]);
    let own = command.get_arguments().filter(|arg| path == "tercet" || !arg.is_global_set());
    for arg in own.filter(|arg| arg.get_id() != "help" && !arg.is_hide_set()) {
        let name = match arg.get_long() {
            Some(long) => format!("{path} --{long}"),
            None => format!("{path} <{}>", arg.get_index().expect("each flag has a long form")),
        };
        facts.extend(arg.get_short().map(|short| format!("{name} short -{short}")));
        facts.extend(arg.get_env().map(|variable| format!("{name} env {}", variable.display())));
        if arg.get_action().takes_values() {
            let choices = arg.get_possible_values();
            facts.extend(choices.iter().map(|it| format!("{name} choice {}", it.get_name())));
            facts.insert(format!("{name} value"));
        } else {
            facts.insert(name);
        }
    }
    for inner in command.get_subcommands() {
        facts.extend(commands(&format!("{path} {}", inner.get_name()), inner));
    }
    facts
}

/// Lists the keys in a table of the configuration. The error for an unknown key names the known ones.
fn keys(table: &str) -> Facts {
    let headers = match table {
        "" => vec![String::new()],
        // No user writes this table.
        "cluster.pasted" => return Facts::new(),
        _ => vec![format!("[{table}]"), format!("[[{table}]]")],
    };
    let file = tempfile::NamedTempFile::new().unwrap();
    for header in headers {
        fs::write(&file, format!("{header}\n\"?\" = 0\n")).unwrap();
        let args = ServeArgs { config: Some(file.path().to_owned()), ..ServeArgs::default() };
        let errors = server_config(&args).unwrap_err().to_string();
        if let Some((_, rest)) = errors.split_once("unknown field `?`") {
            let known = rest.lines().next().unwrap().split('`').skip(1).step_by(2);
            return known
                .flat_map(|key| keys(format!("{table}.{key}").trim_start_matches('.')))
                .collect();
        }
    }
    Facts::from([table.to_owned()])
}

/// Returns the answer of a node that has the lab.
fn ask(method: &str, target: &str, header: (&str, &str), body: &str) -> String {
    let headers = vec![(header.0, header.1.as_bytes())];
    let answer =
        ClientPort::new().answer(&HttpRequest { method, target, headers, body: body.into() });
    String::from_utf8(answer.expect("an answer").body).unwrap()
}

/// Lists the metrics with their types, and the names of their labels.
fn metrics() -> Facts {
    let mut facts = Facts::new();
    for line in ask("GET", "/metrics", ("accept", "application/openmetrics-text"), "").lines() {
        if let Some(name_and_type) = line.strip_prefix("# TYPE ") {
            facts.insert(name_and_type.to_owned());
        } else if let Some((name, labels)) = line.split_once('{').filter(|_| !line.starts_with('#'))
        {
            let labels = labels.split(',').filter_map(|label| label.split_once('='));
            facts.extend(labels.map(|(label, _)| format!("{name} label {label}")));
        }
    }
    facts
}

/// Lists the routes with their parameters and headers. A test of the server holds the document to them.
fn routes() -> Facts {
    let document = ask("GET", "/openapi.json", ("accept", "*/*"), "");
    let document: Value = serde_json::from_str(&document).unwrap();
    let mut facts = Facts::new();
    for (path, operations) in document["paths"].as_object().unwrap() {
        for (method, operation) in operations.as_object().unwrap() {
            let route = format!("{} {path}", method.to_uppercase());
            for parameter in operation["parameters"].as_array().into_iter().flatten() {
                let [place, name] = ["in", "name"].map(|key| parameter[key].as_str().unwrap());
                facts.insert(format!("{route} {place} {name}"));
            }
            facts.insert(route);
        }
    }
    facts
}

/// Lists each version of each request of Kafka's protocol.
fn kafka() -> Facts {
    let each = tercet_kafka::Api::ALL.into_iter().flat_map(|(api, versions)| {
        versions.map(move |version| format!("{api:?} = {} version {version}", api as i16))
    });
    each.collect()
}

fn xml_rpc() -> Facts {
    let call = "<methodCall><methodName>system.listMethods</methodName></methodCall>";
    let answer = ask("POST", "/RPC2", ("content-type", "text/xml"), call);
    let names = answer.split("<string>").skip(1).filter_map(|rest| rest.split_once('<'));
    names.map(|(name, _)| name.to_owned()).collect()
}

/// Lists the services, messages and enums of the schema, with all that is in them.
fn proto() -> Facts {
    let mut facts = Facts::new();
    for file in FileDescriptorSet::decode(v1::FILE_DESCRIPTOR_SET).unwrap().file {
        facts.insert(format!("package {}", file.package()));
        for service in &file.service {
            facts.insert(format!("service {}", service.name()));
            for method in &service.method {
                let side = |is_stream, name| {
                    format!("({}{})", if is_stream { "stream " } else { "" }, local(name))
                };
                let input = side(method.client_streaming(), method.input_type());
                let output = side(method.server_streaming(), method.output_type());
                facts.insert(format!("rpc {}.{} {input} {output}", service.name(), method.name()));
            }
        }
        add_types("", &file.message_type, &file.enum_type, &mut facts);
    }
    // The service `LabAgent` and its messages are internal.
    let is_internal = |name: &str| name.starts_with("LabAgent") || name.starts_with("Agent");
    facts.retain(|fact| !fact.split(' ').any(is_internal));
    facts
}

fn add_types(
    scope: &str,
    messages: &[DescriptorProto],
    enums: &[EnumDescriptorProto],
    facts: &mut Facts,
) {
    for of in enums {
        for value in &of.value {
            facts.insert(format!(
                "enum {scope}{}.{} = {}",
                of.name(),
                value.name(),
                value.number()
            ));
        }
    }
    for message in messages {
        let name = format!("{scope}{}", message.name());
        for field in &message.field {
            let oneof =
                field.oneof_index.map(|at| &message.oneof_decl[usize::try_from(at).unwrap()]);
            let label = match oneof {
                _ if field.proto3_optional() => "optional ".to_owned(),
                _ if field.label() == Label::Repeated => "repeated ".to_owned(),
                Some(oneof) => format!("oneof {} ", oneof.name()),
                None => String::new(),
            };
            let kind = if matches!(field.r#type(), Type::Message | Type::Enum) {
                local(field.type_name()).to_owned()
            } else {
                field.r#type().as_str_name().trim_start_matches("TYPE_").to_lowercase()
            };
            facts.insert(format!(
                "field {name}.{} = {} {label}{kind}",
                field.name(),
                field.number()
            ));
        }
        add_types(&format!("{name}."), &message.nested_type, &message.enum_type, facts);
        facts.insert(format!("message {name}"));
    }
}

fn local(type_name: &str) -> &str {
    type_name.trim_start_matches(".tercet.v1.")
}
