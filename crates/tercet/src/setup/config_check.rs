//! `tercet config check`: says what a node would make of a file.

use std::time::Duration;

use clap::Args as _;
use serde_json::{Value, json};
use tercet_server::{KafkaListener, KafkaOptions, Retention, ServerConfig};
use tercet_text::{show_duration, show_size};

use super::args::CheckArgs;
use crate::serve::args::ServeArgs;
use crate::{config, output};

pub(crate) fn run(args: CheckArgs, json: bool) -> anyhow::Result<u8> {
    let (config, options, mut warnings) = match config::with_warnings(&args.into()) {
        Err(errors) if json => {
            let errors = errors.to_string();
            let errors: Vec<&str> = errors.lines().collect();
            output::line(json!({"ok": false, "errors": errors}).to_string())?;
            return Ok(2);
        }
        checked => checked?,
    };
    warnings.extend(overriding_variables());
    warnings.extend(config.security.expiry_warnings());
    let certificates = config.security.certificates();
    let (data, accepted) = (std::path::absolute(&config.data)?, config.security.describe());
    let kafka = options.kafka_address(&config);
    if json {
        let checked = json!({
            "ok": true,
            "node": config.node,
            "members": config.members,
            "cluster_name": config.cluster_name,
            "data": data.to_string_lossy(),
            "listen": config.listen.to_string(),
            "kafka_address": kafka,
            "accepts": accepted,
            "retention": retention_json(&config.retention),
            "kafka": kafka_json(&options.kafka, &config),
            "certificates": certificates,
            "warnings": warnings,
        });
        output::line(checked.to_string())?;
        return Ok(0);
    }
    for warning in warnings {
        output::note(&format!("warning: {warning}"));
    }
    output::text(format!(
        "ok: node {} of {} in \"{}\", data in {}, clients at {}{}; it accepts {accepted}\nretention: {}",
        config.node,
        config.members.len(),
        config.cluster_name,
        data.display(),
        config.listen,
        kafka.as_ref().map_or(String::new(), |address| format!(
            ", Kafka's at {address}{}",
            shared(options.kafka.shared)
        )),
        in_words(&config.retention)
    ))?;
    let mut unset = KafkaOptions::default();
    unset.enforce_value_limit = options.kafka.enforce_value_limit;
    // Offsets also expire while a node without Kafka's port leads.
    if kafka.is_some() || options.kafka != unset {
        output::line(kafka_in_words(&options.kafka))?;
    }
    for listener @ KafkaListener { name, listen, .. } in &options.kafka.listeners {
        let address = listener.address(&config);
        output::line(format!(
            "kafka: the listener {name} on {listen} advertises {address}{}",
            shared(listener.shared)
        ))?;
    }
    certificates.iter().try_for_each(|certificate| output::line(certificate.to_string()))?;
    Ok(0)
}

const fn shared(is_shared: bool) -> &'static str {
    if is_shared { " (shared)" } else { "" }
}

/// Returns a warning for each variable that `serve` would prefer to the file.
fn overriding_variables() -> Vec<String> {
    let serve = ServeArgs::augment_args(clap::Command::new("serve"));
    let names = serve.get_arguments().filter_map(clap::Arg::get_env);
    let set = names.filter(|name| *name != "TERCET_CONFIG" && std::env::var_os(name).is_some());
    set.map(|name| format!("{} is set: `serve` obeys it, and this check does not", name.display()))
        .collect()
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn retention_json(retention: &Retention) -> Value {
    let Retention { age, bytes, records } = retention;
    json!({"age_ms": age.map(millis), "bytes": bytes, "records": records})
}

fn kafka_json(options: &KafkaOptions, config: &ServerConfig) -> Value {
    let listener = |it: &KafkaListener| json!({"name": it.name, "listen": it.listen.to_string(), "address": it.address(config), "shared": it.shared});
    json!({
        "listeners": options.listeners.iter().map(listener).collect::<Vec<_>>(),
        "auto_create_topics": options.auto_create_topics,
        "partitions": options.partitions,
        "retention": retention_json(&options.retention),
        "initial_rebalance_delay_ms": millis(options.initial_rebalance_delay),
        "offsets_retention_ms": options.offsets_retention.map(millis),
        "serve_compressed": options.serve_compressed,
        "transaction_timeout_max_ms": millis(options.transaction_timeout_max),
        "shared": options.shared,
    })
}

/// `6m` and `6M` are easily mixed up, so minutes are spelled out.
fn spelled(time: Duration) -> String {
    (show_duration(time) + " ").replace("m ", " minutes ").trim_end().to_owned()
}

fn kafka_in_words(options: &KafkaOptions) -> String {
    let topics = match (options.auto_create_topics, options.partitions) {
        (false, _) => "no topic is created by use".to_owned(),
        (true, count) => format!(
            "a topic that is created by use has {count} partition{}, where {}",
            if count == 1 { "" } else { "s" },
            in_words(&options.retention)
        ),
    };
    let offsets = options.offsets_retention.map_or("never expire".to_owned(), |time| {
        format!("of an idle group expire after {}, once their records are gone", spelled(time))
    });
    format!("kafka: {topics}; offsets {offsets}")
}

fn in_words(retention: &Retention) -> String {
    let limits = [
        retention.age.map(|age| format!("are older than {}", spelled(age))),
        retention.bytes.map(|bytes| format!("exceed {}", show_size(bytes))),
        retention.records.map(|count| format!("are not among the latest {count}")),
    ];
    let limits: Vec<String> = limits.into_iter().flatten().collect();
    if limits.is_empty() {
        return "all records are kept".to_owned();
    }
    format!("records are deleted if they {}", limits.join(", or "))
}
