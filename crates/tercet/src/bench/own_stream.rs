//! The stream that a bench creates for its values, and deletes afterwards.

use std::time::Duration;

use tercet_client::{Client, random_u64, v1};
use tercet_load::NamedStream;

use crate::output::Failure;

/// How long the values outlast the bench if it is killed, and cannot delete them.
const KEPT_AFTER: Duration = Duration::from_secs(10 * 60);

/// Creates a stream for a bench that runs for so long.
pub(super) async fn create(client: &Client, length: Duration) -> anyhow::Result<NamedStream> {
    let name = format!("tercet-bench-{:016x}", random_u64());
    let age_ms = u64::try_from(length.saturating_add(KEPT_AFTER).as_millis()).ok();
    let mut settings = tercet_client::StreamSettings::default();
    settings.retention = v1::Retention { age_ms, ..v1::Retention::default() };
    settings.exact_units = true;
    match client.stream(&name).create_with(settings).await {
        Ok(id) => Ok(NamedStream { name, id }),
        Err(error) => {
            let code = if error.is_retryable() { 3 } else { 1 };
            Err(Failure::new(code, format!("the bench cannot create its stream {name}: {error}"))
                .into())
        }
    }
}

pub(super) async fn delete(client: &Client, stream: &NamedStream) -> anyhow::Result<()> {
    let name = &stream.name;
    match stream.handle(client).delete().await {
        Ok(()) => Ok(()),
        Err(error) => {
            let why = format!(
                "the bench cannot delete its stream: {error}. Run tercet stream delete {name}"
            );
            Err(Failure::new(1, why).into())
        }
    }
}
