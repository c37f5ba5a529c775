//! Forms a new cluster on an operator's command. This node gives its driver the *order* to form it,
//! and repeats that until the cluster runs: each answer says how far the members have agreed.
//! `tercet-replica/src/forming/order.rs` has the rules.

use std::time::{Duration, Instant};

use tercet_client::{ApiError, Outcome, Reason, v1};
use tercet_raft::{NodeId, NodeSet};
use tercet_replica::Formation;

use crate::command::{DriverCommand, invalid};
use crate::service::NodeHandle;

/// The pause before the order is repeated.
const PAUSE: Duration = Duration::from_millis(20);

impl NodeHandle {
    /// Forms a cluster of this node and its peers, which must all be empty. Unless `members` is
    /// empty, it must name exactly those nodes.
    pub(crate) async fn form(
        &self,
        members: &[u32],
        deadline: Instant,
    ) -> Result<v1::FormResponse, ApiError> {
        let slot_of = |id: &u32| u8::try_from(*id).ok().and_then(NodeId::new);
        let members: Option<NodeSet> = members.iter().map(slot_of).collect();
        let members = members.ok_or_else(|| invalid("a member's id is not that of a node"))?;
        let mut formation = self.order_forming(members, deadline).await?;
        if formation != Formation::Begun {
            return Err(refusal_of(formation));
        }
        let await_cluster = async {
            while Instant::now() + 2 * PAUSE < deadline {
                tokio::time::sleep(PAUSE).await;
                formation = self.order_forming(members, deadline).await?;
                match formation {
                    Formation::Runs { origin, is_founder: true } => {
                        return Ok(v1::FormResponse { cluster_id: format!("{origin:032x}") });
                    }
                    Formation::Runs { .. } | Formation::Refused(_) => break,
                    Formation::Begun | Formation::Waits(_) => {}
                }
            }
            Err(refusal_of(formation).with_outcome(Outcome::Unknown))
        };
        self.operate("form the cluster".to_owned(), await_cluster).await
    }

    async fn order_forming(
        &self,
        members: NodeSet,
        deadline: Instant,
    ) -> Result<Formation, ApiError> {
        self.ask(deadline, |reply| DriverCommand::Form { members, reply }).await
    }
}

fn refusal_of(formation: Formation) -> ApiError {
    match formation {
        Formation::Waits(why) => ApiError::new(Reason::NoLeader, why),
        Formation::Refused(why) => ApiError::new(Reason::Conflict, why),
        Formation::Begun => ApiError::new(Reason::Deadline, "not all members have agreed in time"),
        Formation::Runs { origin, .. } => ApiError::new(
            Reason::Exists,
            format!("the cluster is formed already, and has the id {origin:032x}"),
        ),
    }
}
