//! `tercet config check`: says what a node would make of a file.

use clap::Args as _;
use serde_json::json;
use tercet_server::Retention;
use tercet_text::{show_duration, show_size};

use crate::args::{CheckArgs, ServeArgs};
use crate::{config, output};

pub(super) fn run(args: CheckArgs, json: bool) -> anyhow::Result<u8> {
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
        let Retention { age, bytes, records } = config.retention;
        let age_ms = age.and_then(|age| u64::try_from(age.as_millis()).ok());
        let checked = json!({
            "ok": true,
            "node": config.node,
            "members": config.members,
            "cluster_name": config.cluster_name,
            "data": data.to_string_lossy(),
            "listen": config.listen.to_string(),
            "kafka_address": kafka,
            "accepts": accepted,
            "retention": {"age_ms": age_ms, "bytes": bytes, "records": records},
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
        kafka.map_or(String::new(), |address| format!(", Kafka's at {address}")),
        in_words(&config.retention)
    ))?;
    certificates.iter().try_for_each(|certificate| output::line(certificate.to_string()))?;
    Ok(0)
}

/// Returns a warning for each variable that `serve` would prefer to the file.
fn overriding_variables() -> Vec<String> {
    let serve = ServeArgs::augment_args(clap::Command::new("serve"));
    let names = serve.get_arguments().filter_map(clap::Arg::get_env);
    let set = names.filter(|name| *name != "TERCET_CONFIG" && std::env::var_os(name).is_some());
    set.map(|name| format!("{} is set: `serve` obeys it, and this check does not", name.display()))
        .collect()
}

fn in_words(retention: &Retention) -> String {
    // `6m` and `6M` are easily mixed up, so minutes are spelled out.
    let spelled = |age| (show_duration(age) + " ").replace("m ", " minutes ").trim_end().to_owned();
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
