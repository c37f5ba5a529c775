//! Lets a cursor follow its stream: it waits at the end, and reads when a record has come.
//!
//! A wait also ends when the reader must stop. The reader of a whole topic must stop when the topic
//! gets more partitions, whose records it would miss.

use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::select;
use tercet_client::ApiError;
use tercet_streams::{Catalog, Name, Start};

use super::{Cursor, Encoded, Mode, PageContents, PageFormat, shared_page};
use crate::budget;
use crate::command::{ReadSource, StreamBounds, require_one_partition};
use crate::service::handle::LEAST_TIME;
use crate::service::{Context, NodeHandle};

/// How often the follower of a whole topic looks for more partitions.
const PARTITIONS_POLL: Duration = Duration::from_secs(2);

impl Cursor {
    /// Lets the reader [wait](Self::wait), after its first page. It sets `ended`, which gives the
    /// error with which the reader must stop. A local reader goes on while the node is behind.
    pub(crate) fn watch(&mut self, context: &Context, is_local: bool) {
        let mut ended = context.freshness.end_of_stream(&self.node, is_local).boxed();
        if self.is_for_topic {
            let grown = await_partitions(self.node.clone(), self.range.source.name.clone());
            ended = select(ended, grown.boxed()).map(|first| first.factor_first().0).boxed();
        }
        self.ended = Some(ended);
    }

    /// Does the same, and shares pages with the other followers.
    pub(crate) fn follow(&mut self, context: &Context, is_local: bool) {
        self.watch(context, is_local);
        let form = (self.range.undecoded, self.range.isolation);
        self.subscription =
            context.fanout.subscribe(&self.range.source, self.node.generation, form);
    }

    /// Completes when the next read of a follower is likely to find records, or to fail.
    pub(crate) async fn wait(&mut self) -> Result<(), ApiError> {
        let is_at_end = self.is_at_end();
        let Some(ended) = &mut self.ended else { return Ok(()) };
        let has_record = async {
            if self.bounds.is_none() {
                self.bounds = find_bounds(&self.node, &self.range.source).await;
            }
            if !is_at_end {
                return;
            }
            let Start::Seq(seq) = self.range.start else { return };
            if let Some(bounds) = &mut self.bounds
                && bounds.changes.wait_for(|ends| ends.stable_seq() > seq).await.is_ok()
            {
                return;
            }
            // The stream seems gone, so the next read should fail. If it does not, the caller must
            // not spin.
            self.bounds = None;
            tokio::time::sleep(LEAST_TIME).await;
        };
        tokio::select! {
            biased;
            error = ended => Err(error),
            () = has_record => Ok(()),
        }
    }

    /// Reads the next page of a follower: that of all followers if it is near the end, or else its
    /// own.
    pub(crate) async fn read_shared(
        &mut self,
        mode: Mode,
        format: PageFormat,
    ) -> Result<Encoded, ApiError> {
        self.range.up_to_damage = true;
        if let Some(follower) = self.subscription.as_deref().zip(self.bounds.as_ref())
            && let Some(shared) =
                shared_page(&self.node, follower, &self.range(), mode, format).await?
        {
            let (count, bytes) = shared.size;
            self.advance(&shared.page, PageContents { count, bytes, first_seq: None })?;
            return Ok(shared);
        }
        let encode = |page| {
            let body = Bytes::from(budget::shrink((format.encode)(page)));
            (body.clone(), body.len())
        };
        self.read_as(mode, encode).await
    }
}

/// Returns the bounds of a stream, or `None` if it is gone or the driver does not answer.
async fn find_bounds(node: &NodeHandle, source: &ReadSource) -> Option<StreamBounds> {
    let mut found = node.bounds(vec![source.name.clone()], Mode::local().deadline).await.ok()?;
    found.pop().flatten().filter(|bounds| Some(bounds.stream_id) == source.id)
}

/// Completes when a topic has several partitions, with the refusal that a new reader would get.
async fn await_partitions(node: NodeHandle, topic: Name) -> ApiError {
    loop {
        tokio::time::sleep(PARTITIONS_POLL).await;
        let check = |catalog: &Catalog| require_one_partition(catalog, &topic);
        let is_linearizable = false;
        if let Ok(Err(refusal)) = node.inspect(is_linearizable, Mode::local().deadline, check).await
        {
            return refusal;
        }
    }
}
