//! Describes and lists streams. A [`Query`] finds them in a view of the catalog. This file checks
//! the client's rights, cuts the list to a page, and adds the numbers of records and the times for
//! which consumers have been idle.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use tercet_client::{ApiError, v1};

use crate::command::steps::millis;
use crate::command::{LIST_BYTES, Listing, Query, Reserved, Target, invalid, listed_bytes, quoted};
use crate::security::{Prefix, Right};
use crate::service::Context;
use crate::service::topics::counts::Counter;
use crate::service::write::intake::is_linearizable;
use crate::service::write::operations::LIST_MAX;

impl Context {
    /// Describes a stream.
    pub(crate) async fn stream(
        &self,
        target: Target,
        linearizable: bool,
        deadline: Instant,
    ) -> Result<Reserved<v1::StreamInfo>, ApiError> {
        self.allow(Right::Read, &target.name)?;
        let find = |claim, deadline| {
            self.node.describe(Query::One(target.clone(), claim), linearizable, deadline)
        };
        let Reserved(mut found, taken) = self.node.reserved(deadline, find).await?;
        let info = found.pop().expect("a stream is found, or the query fails");
        Ok(Reserved(Counter::new(&self.node).describe(info).await, taken))
    }

    /// Lists the streams that the client may read. The route has checked that it may read some.
    pub(crate) async fn streams(
        &self,
        request: v1::ListStreamsRequest,
        deadline: Instant,
    ) -> Result<Reserved<v1::ListStreamsResponse>, ApiError> {
        self.list(request, None, deadline).await
    }

    /// Lists streams. With `topics`, it lists whole topics: each partition 0 is followed by the
    /// further partitions, which do not count towards the limit.
    pub(crate) async fn list(
        &self,
        request: v1::ListStreamsRequest,
        topics: Option<Listing>,
        deadline: Instant,
    ) -> Result<Reserved<v1::ListStreamsResponse>, ApiError> {
        let linearizable = is_linearizable(request.consistency)?;
        let by_topic = topics.is_some();
        let v1::ListStreamsRequest { prefix, after, limit, with_idle, .. } = request;
        check_prefix("prefix", &prefix)?;
        check_prefix("after", &after)?;
        let limit = if limit == 0 { LIST_MAX } else { LIST_MAX.min(limit as usize) };
        let prefixes = self.principal()?.narrow(&prefix);
        let find = |claim, deadline| {
            let prefixes = prefixes.clone();
            let after = after.clone();
            let listing = topics.clone().unwrap_or_default();
            // One more than the limit shows whether the list goes on.
            let query = Query::List { prefixes, after, limit: limit + 1, by_topic, listing, claim };
            self.node.describe(query, linearizable, deadline)
        };
        let Reserved(mut found, taken) = self.node.reserved(deadline, find).await?;

        let is_counted = |at: &usize| {
            let (_, partition) = found[*at].name.split();
            !by_topic || partition == 0
        };
        let beyond = (0..found.len()).filter(is_counted).nth(limit);
        let more = beyond.is_some() || found.iter().map(listed_bytes).sum::<usize>() > LIST_BYTES;
        if let Some(beyond) = beyond {
            found.truncate(beyond);
        }
        let mut streams = Counter::new(&self.node).describe_all(found).await;
        if with_idle {
            self.add_idle_times(&mut streams, deadline.max(self.deadline(None))).await?;
        }
        Ok(Reserved(v1::ListStreamsResponse { streams, more }, taken))
    }

    async fn add_idle_times(
        &self,
        streams: &mut [v1::StreamInfo],
        deadline: Instant,
    ) -> Result<(), ApiError> {
        let listed = streams.iter().flat_map(|stream| &stream.consumers);
        let names: BTreeSet<String> = listed.map(|consumer| consumer.name.clone()).collect();
        let linearizable = false;
        let times = self.node.scan_with_time(linearizable, deadline, move |catalog, log_ms| {
            let idle = |name| match catalog.consumer(name) {
                Some(consumer) => consumer.idle_at(log_ms),
                // A consumer that has gone since the list was made is not idle any more.
                None => Some(Duration::ZERO),
            };
            names.iter().map(|name| (name.clone(), idle(name))).collect::<BTreeMap<_, _>>()
        });
        let times = times.await?;
        for consumer in streams.iter_mut().flat_map(|stream| &mut stream.consumers) {
            consumer.idle_ms = times[&consumer.name].map(millis);
        }
        Ok(())
    }
}

/// Checks that a field of a request is empty, or can begin the name of a stream.
fn check_prefix(field: &str, text: &str) -> Result<(), ApiError> {
    if !text.is_empty()
        && let Err(why) = text.parse::<Prefix>()
    {
        return Err(invalid(format!("{field} {}: {why}", quoted(text))));
    }
    Ok(())
}
