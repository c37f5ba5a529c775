//! Requests that must take effect only once. Each gets an id, which is the caller's key or a number in
//! a session, and is repeated under it.

use std::time::{Duration, Instant};

use bytes::Bytes;
use tonic::{Response, Status};

use crate::client::{Client, Node, SubmitOptions, TIMEOUT_MAX};
use crate::connection::log_client;
use crate::error::{ApiError, Outcome, Reason};
use crate::v1;

/// A type of request that the log recognises by its id when it is repeated.
pub(crate) trait Write: Clone {
    /// The result of a request that succeeds.
    type Done;

    /// Returns the fields for the key and for the number in a session.
    fn id_fields(&mut self) -> (&mut String, &mut Option<v1::SessionRequest>);

    /// Makes one attempt. `timeout` is the time limit for the node.
    fn send(
        self,
        client: &Client,
        node: Node,
        timeout: Duration,
    ) -> impl Future<Output = Result<Response<Self::Done>, Status>> + Send;
}

impl Write for v1::SubmitRequest {
    type Done = v1::SubmitResponse;

    fn id_fields(&mut self) -> (&mut String, &mut Option<v1::SessionRequest>) {
        (&mut self.key, &mut self.in_session)
    }

    async fn send(
        self,
        _: &Client,
        node: Node,
        timeout: Duration,
    ) -> Result<Response<Self::Done>, Status> {
        node.pipelines.submits.submit(self, timeout).await
    }
}

impl Client {
    /// Gives a request its id, and repeats it until it is answered or the time is up. The request
    /// must state its conditions and its `wait` itself.
    pub(crate) async fn write<W: Write>(
        &self,
        mut request: W,
        options: SubmitOptions,
    ) -> Result<W::Done, ApiError> {
        let deadline = Instant::now() + options.timeout.min(TIMEOUT_MAX);
        if let Some(key) = options.key {
            // On the wire, an empty key means that the request has no key.
            if key.is_empty() {
                return Err(ApiError::new(Reason::Invalid, "the key is empty: give one, or none"));
            }
            *request.id_fields().0 = key;
            return self.repeat(&request, deadline, &mut false).await;
        }
        let sessions = &self.sessions[usize::from(options.wait_all)];
        loop {
            let numbered = match sessions.next(async || self.open_session(deadline).await).await {
                // Full disks may refuse a session, and still take a deletion.
                Err(error) if error.reason == Reason::DiskFull => {
                    let (key, in_session) = request.id_fields();
                    (*key, *in_session) =
                        (format!("{:016x}{:016x}", crate::random_u64(), crate::random_u64()), None);
                    return Box::pin(self.repeat(&request, deadline, &mut false)).await;
                }
                numbered => numbered?,
            };
            *request.id_fields().1 = Some(v1::SessionRequest {
                session: Bytes::copy_from_slice(&numbered.session().to_be_bytes()),
                number: numbered.number(),
                answered_below: numbered.answered_below(),
            });
            let mut maybe_appended = false;
            match self.repeat(&request, deadline, &mut maybe_appended).await {
                // The client was idle for so long that its session has expired. Open
                // another one.
                Err(error) if error.reason == Reason::KeyExpired && !maybe_appended => {
                    sessions.forget(&numbered);
                }
                result => return result,
            }
        }
    }

    /// Repeats a request with an id until it is answered or the deadline passes. Sets
    /// `maybe_appended` if an attempt may have taken effect.
    async fn repeat<W: Write>(
        &self,
        request: &W,
        deadline: Instant,
        maybe_appended: &mut bool,
    ) -> Result<W::Done, ApiError> {
        let attempt = |node, left| request.clone().send(self, node, left);
        let left = deadline.saturating_duration_since(Instant::now());
        let result = self.retry((left, Duration::ZERO), attempt, maybe_appended).await;
        result.map_err(
            |error| if *maybe_appended { error.with_outcome(Outcome::Unknown) } else { error },
        )
    }

    async fn open_session(&self, deadline: Instant) -> Result<u128, ApiError> {
        let open = |node: Node, call| async move {
            match log_client(&node.channel).open_session(call).await {
                // This error is not retried.
                Err(status)
                    if let error = crate::status::from_status(&status)
                        && error.reason == Reason::DiskFull =>
                {
                    Ok(Response::new(Err(error)))
                }
                opened => Ok(opened?.map(Ok)),
            }
        };
        let left = deadline.saturating_duration_since(Instant::now());
        let opened = self.call_within(left, v1::OpenSessionRequest {}, open).await??;
        let id = <[u8; 16]>::try_from(&opened.session[..]).map_err(|_| {
            ApiError::new(Reason::Internal, "a session's id has 16 bytes")
                .with_outcome(Outcome::NotAppended)
        })?;
        Ok(u128::from_be_bytes(id))
    }
}
