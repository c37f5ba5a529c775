//! The message for an unsupported request. The protocol has no response for it, so the node's log
//! is the only place where a person can learn why the connection ended.

use crate::requests::{Api, LACKING};

/// Returns a sentence that names a request which is not in [`Api::ALL`], and the next step.
pub fn advice(key: i16, version: i16) -> String {
    if let Some((api, versions)) = Api::ALL.iter().find(|(api, _)| *api as i16 == key) {
        let oldest = versions.start();
        let newest = versions.end();
        let step = if version < *oldest { "a newer" } else { "an older" };
        return format!(
            "version {version} of {api:?} is not supported, only {oldest} to {newest}: let the client \
             negotiate versions, or set it to {step} version of Kafka"
        );
    }
    let named = LACKING.iter().find_map(|(advice, requests)| {
        let (_, name) = requests.iter().find(|(known, _)| *known == key)?;
        Some(format!("{name} (key {key}) is not supported; {advice}"))
    });
    named.unwrap_or_else(|| {
        format!(
            "the request with key {key} is not supported; docs/reference/kafka.md lists those that are"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_named_with_the_next_step() {
        for (key, version, name, step) in [
            (27, 0, "WriteTxnMarkers", "tercet transactions"),
            (38, 1, "CreateDelegationToken", "tercet token"),
            (88, 0, "StreamsGroupHeartbeat", "group.protocol=classic"),
            (1, 0, "version 0 of Fetch", "a newer version"),
            (3, 99, "version 99 of Metadata", "an older version"),
            (-1, 0, "key -1", "kafka.md"),
        ] {
            let said = advice(key, version);
            assert!(said.contains(name) && said.contains(step), "{said}");
        }
    }

    #[test]
    fn no_key_is_listed_twice_or_served() {
        let lacking = LACKING.iter().flat_map(|(_, requests)| *requests).map(|(key, _)| *key);
        let mut seen = std::collections::BTreeSet::new();
        for key in Api::ALL.iter().map(|(api, _)| *api as i16).chain(lacking) {
            assert!(seen.insert(key), "take the key {key} out of LACKING");
        }
    }
}
