//! Lets an operator fence another client's producer with Kafka's tools.
//!
//! They send `InitProducerId`, as a producer does when it starts. A producer must not fence another
//! client, so the request needs a qualified name, or the `client.id` of a tool.

use std::time::Instant;

use tercet_kafka::{Code, Failure};
use tercet_replica::SubmitError;
use tercet_streams::{
    Catalog, ProducerEpoch, TransactionInfo, TransactionPhase, TransactionRequest, TransactionStep,
};

use super::names::{TransactionNames, split_qualified};
use crate::command::quoted;
use crate::kafka::{BARRIER_TIMEOUT, Client};

/// The start of the default `client.id` of Java's admin client, and so of Kafka's tools.
const ADMIN_CLIENT_PREFIX: &str = "adminclient-";

impl Client {
    /// Returns the id that an operator wants to fence, or `None` if the name is the client's own
    /// id.
    pub(super) async fn fencing_target(
        &self,
        client_id: &str,
        name: &str,
    ) -> Result<Option<TransactionInfo>, Code> {
        let is_tool = client_id.starts_with(ADMIN_CLIENT_PREFIX);
        let producer = split_qualified(name).map(|(_, producer)| producer);
        let own = &self.node().client;
        let may_fence = is_tool || producer.is_some();
        // Without tokens there is one namespace, and a producer need not wait for the search.
        if !self.is_operator() || (!may_fence && own.is_anonymous()) {
            return Ok(None);
        }
        let id = name.to_owned();
        let look = move |catalog: &Catalog| catalog.transactions_with(&id, producer).collect();
        let found = self.node().inspect(may_fence, Instant::now() + BARRIER_TIMEOUT, look).await;
        let names =
            TransactionNames::new(own.clone(), found.map_err(|_| Code::CoordinatorNotAvailable)?);
        let candidates = names.resolve(name);
        // The name is a qualified one, or a tool names the only such id, which is another client's.
        if let [only] = candidates
            && (*only.id != *name || (is_tool && only.client != *own))
        {
            return Ok(Some(only.clone()));
        }
        let Some(other) = names.with_id(name).iter().rfind(|info| info.client != *own) else {
            return Ok(None);
        };
        let is_ambiguous = match candidates {
            // An earlier run of the tool may have created the operator's id.
            [only] => {
                only.phase == TransactionPhase::Empty && other.phase == TransactionPhase::Open
            }
            _ => true,
        };
        let name = quoted(name);
        let client = &other.client;
        let producer = other.holder.producer();
        let advice = format!("to fence that of \"{client}\", append #{producer} to the id");
        if is_tool && is_ambiguous {
            self.log(&format_args!("several clients have the transactional id {name}: {advice}"));
            return Err(Code::PolicyViolation);
        }
        tracing::warn!("\"{own}\" uses a transactional id {name} of its own: {advice}");
        Ok(None)
    }

    /// Aborts an open transaction as `tercet transactions abort` does. An idle producer is fenced
    /// by `init`.
    pub(super) async fn fence(
        &self,
        target: TransactionInfo,
        init: TransactionStep,
    ) -> Result<ProducerEpoch, Code> {
        let TransactionInfo { client, id, holder, phase, .. } = target;
        let own = &self.node().client;
        let host = &self.port.host;
        let what = format!("fence the transactional id {} of \"{client}\"", quoted(&id));
        self.node().audit_request(&what);
        let is_open = phase == TransactionPhase::Open;
        let (sender, step) = if is_open {
            (own.clone(), TransactionStep::Cancel(client, holder))
        } else {
            (client, init)
        };
        match host.transact(self, sender, TransactionRequest { id, step }).await {
            Ok(_) if is_open => Ok(ProducerEpoch::new(holder.producer(), holder.epoch() + 1)),
            Ok(submitted) => Ok(submitted.instance()),
            // The producer of a revoked client can write nothing.
            Err(Failure::Refused { why: SubmitError::Revoked, .. }) if !is_open => Ok(holder),
            Err(failure) => {
                self.node().audit_failure(&what, &failure);
                // The transaction may have ended meanwhile. The tool retries after this code.
                Err(if is_open {
                    Code::CoordinatorNotAvailable
                } else {
                    failure.coordinator_code()
                })
            }
        }
    }
}
