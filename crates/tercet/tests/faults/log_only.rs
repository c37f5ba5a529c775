//! Reads from a mock of a node without the service `Streams`, as 0.1.0 and 0.1.1 are.

use std::ops::Range;
use std::path::Path;

use anyhow::ensure;
use tercet_client::v1::log_server::{Log, LogServer};
use tercet_client::{ApiError, Client, ReadOptions, Reason, Start, to_status, v1};
use tokio::runtime::Runtime;
use tokio_stream::StreamExt as _;
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status, Streaming};

use crate::PATIENCE;
use crate::foreign::expect;

/// The records of the mock. The value of record 3 is `v3`.
const KEPT: Range<u64> = 3..8;

type Answer<T> = Result<Response<T>, Status>;

/// Each of its reads breaks after two records.
struct OldNode;

#[tonic::async_trait]
impl Log for OldNode {
    type ReadStream = BoxStream<v1::ReadResponse>;
    type ReadStreamStream = BoxStream<v1::ReadResponse>;
    type SubmitStreamStream = BoxStream<v1::SubmitStreamResponse>;

    async fn tail(&self, _: Request<v1::TailRequest>) -> Answer<v1::TailResponse> {
        Ok(Response::new(v1::TailResponse { first_seq: KEPT.start, next_seq: KEPT.end, term: 1 }))
    }

    async fn read(&self, request: Request<v1::ReadRequest>) -> Answer<Self::ReadStream> {
        let v1::ReadRequest { from_seq, follow, .. } = request.into_inner();
        if from_seq < KEPT.start {
            let mut error = ApiError::new(Reason::Trimmed, "trimmed");
            error.first_seq = Some(KEPT.start);
            return Err(to_status(&error));
        }
        if from_seq > KEPT.end && !follow {
            let mut error = ApiError::new(Reason::Future, "not yet");
            error.next_seq = Some(KEPT.end);
            return Err(to_status(&error));
        }
        if from_seq >= KEPT.end {
            return Ok(Response::new(Box::pin(tokio_stream::pending())));
        }
        let record = |seq| v1::Record { seq, value: format!("v{seq}").into() };
        let page =
            v1::ReadResponse::new((from_seq..KEPT.end).take(2).map(record).collect(), KEPT.end);
        let broken = tokio_stream::once(Err(Status::unavailable("the node stops")));
        Ok(Response::new(Box::pin(tokio_stream::once(Ok(page)).chain(broken))))
    }

    async fn read_stream(
        &self,
        _: Request<Streaming<v1::ReadRequest>>,
    ) -> Answer<Self::ReadStreamStream> {
        Err(Status::unimplemented(""))
    }

    async fn submit(&self, _: Request<v1::SubmitRequest>) -> Answer<v1::SubmitResponse> {
        Err(Status::unimplemented(""))
    }

    async fn submit_stream(
        &self,
        _: Request<Streaming<v1::SubmitRequest>>,
    ) -> Answer<Self::SubmitStreamStream> {
        Err(Status::unimplemented(""))
    }

    async fn open_session(
        &self,
        _: Request<v1::OpenSessionRequest>,
    ) -> Answer<v1::OpenSessionResponse> {
        Err(Status::unimplemented(""))
    }

    async fn trim(&self, _: Request<v1::TrimRequest>) -> Answer<v1::TrimResponse> {
        Err(Status::unimplemented(""))
    }
}

/// Returns the address of a mock that runs as long as the runtime.
fn start(runtime: &Runtime) -> anyhow::Result<String> {
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0"))?;
    let address = listener.local_addr()?.to_string();
    let routes = tonic::service::Routes::new(LogServer::new(OldNode)).into_axum_router();
    runtime.spawn(axum::serve(listener, routes).into_future());
    Ok(address)
}

#[test]
fn the_reader_gets_the_values_of_default_without_streams() -> anyhow::Result<()> {
    let runtime = Runtime::new()?;
    let address = start(&runtime)?;
    let check = async {
        let client = Client::new([address])?;
        let (default, mut options) = (client.stream("default"), ReadOptions::default());
        options.values_only = true;
        for (start, limit, seqs) in [
            (Start::First, None, KEPT),
            (Start::Seq(0), Some(3), 3..6),
            (Start::Seq(5), Some(0), 5..5),
            (Start::Last(3), None, 5..8),
            (Start::Last(7), None, KEPT),
            (Start::End, None, 8..8),
        ] {
            options.limit = limit;
            let mut reader = default.read_with(start, options).await?;
            ensure!((reader.position()..reader.end()) == seqs, "{start:?}: {reader:?}");
            for seq in seqs {
                let record = reader.next().await?.map(|it| (it.seq, it.value));
                ensure!(record == Some((seq, Some(format!("v{seq}").into()))), "{record:?}");
            }
            ensure!(reader.next().await?.is_none());
        }

        // A follower begins although the node sends nothing.
        options.follow = true;
        ensure!(default.read_with(Start::End, options).await?.position() == KEPT.end);

        // `Log` has no times, no ids and no other streams.
        for (stream, start, options) in [
            (default.clone(), Start::First, ReadOptions::default()),
            (default.clone(), Start::SinceMs(1), options),
            (default.with_id(1), Start::First, options),
            (client.stream("orders"), Start::First, options),
        ] {
            let reason = stream.read_with(start, options).await.err().map(|error| error.reason);
            ensure!(reason == Some(Reason::UpgradeNeeded), "{start:?}: {reason:?}");
        }
        Ok(())
    };
    runtime.block_on(async { tokio::time::timeout(PATIENCE, check).await? })
}

#[test]
fn read_and_tail_work_without_streams() -> anyhow::Result<()> {
    let runtime = Runtime::new()?;
    expect(
        Path::new("."),
        &[start(&runtime)?],
        &[
            ("tercet read", "v3\nv4\nv5\nv6\nv7\n"),
            ("tercet read --from 4 --limit 1 --json", "{\"seq\":4,\"value\":\"v4\"}\n"),
            ("tercet read --from 8", ""),
            ("tercet tail -n 3", "v5\nv6\nv7\n"),
            (
                "tercet read --from 2",
                "error: record 2 was trimmed: the log begins with 3\n[exit 1]",
            ),
            (
                "tercet tail --from 9",
                "error: there is no record 9 yet: the next one will be 8\n[exit 1]",
            ),
            ("tercet read --stream default --json", "error: [..](UPGRADE_NEEDED)\n[exit 1]"),
        ],
    )
}
