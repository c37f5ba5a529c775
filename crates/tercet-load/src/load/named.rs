//! The requests of a load on a named stream. They go to the service `Streams`, and those for `default` to `Log`.

use std::collections::VecDeque;
use std::time::Instant;

use tercet_client::v1::append_many_response::Result as Answer;
use tercet_client::v1::read_records_request::Start;
use tercet_client::{Client, StreamHandle, v1};
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::{Connection, Pace, Run, Streamed, Submits, TIMEOUT};
use crate::measure::SampleSink;

/// A stream that exists.
#[derive(Clone, Debug)]
pub struct NamedStream {
    /// Its name.
    pub name: String,
    /// Its id. Each request names it, so that a late one cannot create the stream again after its deletion.
    pub id: u64,
}

impl NamedStream {
    /// Returns its handle for a client.
    pub fn handle(&self, client: &Client) -> StreamHandle {
        client.stream(&self.name).with_id(self.id)
    }

    fn read_from(&self, seq: u64) -> v1::ReadRecordsRequest {
        v1::ReadRecordsRequest {
            stream: self.name.clone(),
            stream_id: Some(self.id),
            start: Some(Start::FromSeq(seq)),
            ..v1::ReadRecordsRequest::default()
        }
    }

    /// Reads one record, linearizably. Returns the number of records that came.
    pub(super) async fn read_one(
        &self,
        connection: &mut Connection,
        seq: u64,
    ) -> Result<usize, Status> {
        let mut request =
            tonic::Request::new(v1::ReadRecordsRequest { limit: 1, ..self.read_from(seq) });
        request.set_timeout(TIMEOUT);
        let mut answers = connection.streams().read_records(request).await?.into_inner();
        let mut records = 0;
        while let Some(answer) = answers.next().await {
            records += answer?.records.len();
        }
        Ok(records)
    }

    /// Follows the stream from a sequence number on, and records the age of each value when it arrives.
    pub(super) async fn follow(
        self,
        mut connection: Connection,
        mut next_seq: u64,
        run: Run,
        sink: SampleSink,
    ) {
        while Instant::now() < run.end {
            if let Err(status) =
                self.follow_at_node(&mut connection, &mut next_seq, run, &sink).await
            {
                connection.turn(&sink, &status).await;
            }
        }
    }

    async fn follow_at_node(
        &self,
        connection: &mut Connection,
        next_seq: &mut u64,
        run: Run,
        sink: &SampleSink,
    ) -> Result<(), Status> {
        let request = v1::ReadRecordsRequest { follow: true, ..self.read_from(*next_seq) };
        let mut answers = connection.streams().read_records(request).await?.into_inner();
        while let Some(answer) = answers.next().await {
            for record in answer?.records {
                *next_seq = record.seq + 1;
                if let Some(age) = record.value.and_then(|value| run.age(&value)) {
                    sink.took(age, 1);
                }
            }
        }
        Ok(())
    }
}

/// Requests that append the values of [`Submits`] to a stream.
pub(super) struct Appends {
    pub(super) submits: Submits,
    pub(super) stream: NamedStream,
}

impl Streamed for Appends {
    type Request = v1::AppendRequest;
    type Response = v1::AppendManyResponse;

    async fn open(
        connection: &mut Connection,
        requests: ReceiverStream<v1::AppendRequest>,
    ) -> Result<Streaming<v1::AppendManyResponse>, Status> {
        Ok(connection.streams().append_many(requests).await?.into_inner())
    }

    fn request(&self, pace: &Pace) -> v1::AppendRequest {
        let v1::SubmitRequest { records, id, .. } = self.submits.request(pace);
        let append = v1::StreamAppend {
            stream: self.stream.name.clone(),
            stream_id: Some(self.stream.id),
            records: records.into_iter().map(v1::NewRecord::new).collect(),
            expect_next: None,
        };
        v1::AppendRequest { appends: vec![append], id, ..v1::AppendRequest::default() }
    }

    fn position(
        answer: &v1::AppendManyResponse,
        pending: &VecDeque<(u64, Instant)>,
    ) -> Option<usize> {
        pending.iter().position(|(number, _)| *number == answer.id)
    }

    fn result<'a>(&self, answer: &'a v1::AppendManyResponse) -> Result<usize, &'a str> {
        match &answer.result {
            Some(Answer::Error(error)) => Err(&error.reason),
            Some(Answer::Done(_)) | None => Ok(self.submits.load.records),
        }
    }
}
