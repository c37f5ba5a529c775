//! Lets an operator *fence* another client's producer with Kafka's tools: its open transaction is
//! aborted, and its further requests are refused.
//!
//! The tools send `InitProducerId` with a transactional id, as a producer does when it starts. But
//! each client has its own transactional ids here, and a producer must not fence another client.
//! So the name in an operator's request decides whose id it means:
//!
//! | name | sender | means |
//! | --- | --- | --- |
//! | *qualified*, as `ID#PRODUCER` | any | the id that has this producer id |
//! | plain | a tool, known by its `client.id` | the only such id; a refusal if that is ambiguous |
//! | plain | a producer | the operator's own id |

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
    /// Returns the transactional id that an operator wants to fence, or `None` if the request is an
    /// ordinary start of the client's own producer.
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
        // For other senders the search only leads to a warning, which needs no read barrier.
        let is_linearizable = may_fence;
        let found =
            self.node().inspect(is_linearizable, Instant::now() + BARRIER_TIMEOUT, look).await;
        let names =
            TransactionNames::new(own.clone(), found.map_err(|_| Code::CoordinatorNotAvailable)?);
        // If the operator has this id, too, that one is the only candidate.
        let candidates = names.resolve(name);
        if let [only] = candidates {
            let is_qualified = *only.id != *name;
            let is_foreign = only.client != *own;
            if is_qualified || (is_tool && is_foreign) {
                return Ok(Some(only.clone()));
            }
        }

        // Nobody is fenced. If another client has this id, the operator may have meant that one.
        let Some(other) = names.with_id(name).iter().rfind(|info| info.client != *own) else {
            return Ok(None);
        };
        let is_ambiguous = match candidates {
            // The operator's id is unused, and the other has an open transaction. An earlier call
            // of the tool may have created the operator's id by mistake.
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

    /// Fences the producer of `target`, and returns the instance for the response.
    ///
    /// An open transaction is aborted as by `tercet transactions abort`, which also raises the
    /// epoch. Otherwise this submits `init` in the name of the id's owner, as a restart would.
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
            // The producer of a revoked client can write nothing, so it is as good as fenced.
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
