//! Kafka's requests without a client library, whose own work and timers would be measured, too.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use anyhow::ensure;
use bytes::{Buf as _, BufMut as _, Bytes};
use tercet_kafka::Api;
use tercet_replica::StreamRecord;

pub(crate) const TOPIC: &str = "t";

pub(crate) fn put_text(out: &mut Vec<u8>, text: &str) {
    out.put_u16(text.len().try_into().expect("it is short"));
    out.put_slice(text.as_bytes());
}

pub(crate) fn put_count(out: &mut Vec<u8>, count: usize) {
    out.put_u32(count.try_into().expect("it is small"));
}

/// Sends a request, and returns the body of its response.
pub(crate) fn ask(
    socket: &mut TcpStream,
    api: Api,
    version: i16,
    body: &[u8],
) -> anyhow::Result<Bytes> {
    let mut frame = Vec::new();
    put_count(&mut frame, 10 + body.len());
    [api as i16, version, 0, 0, -1].into_iter().for_each(|field| frame.put_i16(field));
    socket.write_all(&[&frame, body].concat())?;
    let mut head = [0; 8];
    socket.read_exact(&mut head)?;
    let length = (&head[..]).get_u32() as usize - 4;
    let mut response = Vec::with_capacity(length);
    ensure!(
        socket.take(length as u64).read_to_end(&mut response)? == length,
        "the response to {api:?} is cut short"
    );
    Ok(response.into())
}

/// Sends a request with something for each of so many partitions. Each answer has `rest` bytes after its code.
pub(crate) fn ask_all(
    socket: &mut TcpStream,
    (api, version, rest): (Api, i16, usize),
    mut body: Vec<u8>,
    (each, partitions): (&[u8], usize),
) -> anyhow::Result<()> {
    put_count(&mut body, 1);
    put_text(&mut body, TOPIC);
    put_count(&mut body, partitions);
    for partition in 0..partitions {
        put_count(&mut body, partition);
        body.put_slice(each);
    }
    let response = ask(socket, api, version, &body)?;
    let throttle = if api == Api::AddPartitionsToTxn { 4 } else { 0 };
    let answers = response[throttle + 4 + 2 + TOPIC.len() + 4..].chunks_exact(4 + 2 + rest);
    let codes: Vec<_> = answers.map(|answer| (&answer[4..]).get_i16()).collect();
    ensure!(codes == vec![0; partitions], "{api:?} gets the codes {codes:?}");
    Ok(())
}

pub(crate) fn create_topic(broker: &str, partitions: usize) -> anyhow::Result<()> {
    let mut body = vec![0, 0, 0, 1];
    put_text(&mut body, TOPIC);
    put_count(&mut body, partitions);
    // One replica, no assignments, no settings, a timeout, and not only to validate.
    body.put_slice(b"\0\x01\0\0\0\0\0\0\0\0\0\0\x75\x30\0");
    let response = ask(&mut TcpStream::connect(broker)?, Api::CreateTopics, 2, &body)?;
    let code = (&response[4 + 4 + 2 + TOPIC.len()..]).get_i16();
    ensure!(code == 0, "CreateTopics gets the code {code}");
    Ok(())
}

/// Writes one record to each of so many partitions. `producer` has its id and its epoch, and `id` is its
/// transactional id or empty.
pub(crate) fn produce(
    socket: &mut TcpStream,
    (id, producer): (&str, [u8; 10]),
    sequence: u32,
    partitions: usize,
) -> anyhow::Result<()> {
    let value = Some(vec![b'x'; 256].into());
    let record = StreamRecord { seq: 1, time_ms: 1, value, key: None, headers: Vec::new() };
    let mut batch = Vec::new();
    tercet_kafka::encode_batch(&mut batch, &[record]);
    batch[22] |= if id.is_empty() { 0 } else { 0x10 };
    batch[43..57].copy_from_slice(&[&producer[..], &sequence.to_be_bytes()].concat());
    send_batch(socket, id, batch, partitions)
}

/// Writes a batch to each of so many partitions, with its length and checksum set.
pub(crate) fn send_batch(
    socket: &mut TcpStream,
    id: &str,
    mut batch: Vec<u8>,
    partitions: usize,
) -> anyhow::Result<()> {
    let length = u32::try_from(batch.len() - 12)?;
    batch[8..12].copy_from_slice(&length.to_be_bytes());
    let checksum = crc32c::crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&checksum.to_be_bytes());
    let (mut body, mut each) = (Vec::new(), Vec::new());
    put_count(&mut each, batch.len());
    each.put_slice(&batch);
    put_text(&mut body, id);
    // acks=all, and a timeout.
    body.put_slice(b"\xff\xff\0\0\x75\x30");
    ask_all(socket, (Api::Produce, 3, 16), body, (&each, partitions))
}

/// Topics with the next offset of each partition.
pub(crate) type Offsets = Vec<(String, Vec<u64>)>;

/// Fetches with the default limits of Java's client and without a wait, and moves the offsets on. Returns the size of
/// the batches, and whether all partitions are at their ends.
pub(crate) fn fetch(socket: &mut TcpStream, topics: &mut Offsets) -> anyhow::Result<(u64, bool)> {
    let mut body = [-1, 0, 1, 50 << 20].map(i32::to_be_bytes).concat();
    body.put_u8(0);
    put_count(&mut body, topics.len());
    for (topic, offsets) in topics.iter() {
        put_text(&mut body, topic);
        put_count(&mut body, offsets.len());
        for (partition, offset) in offsets.iter().enumerate() {
            put_count(&mut body, partition);
            body.put_u64(*offset);
            body.put_u32(1 << 20);
        }
    }
    let response = ask(socket, Api::Fetch, 4, &body)?;
    let (mut rest, mut bytes, mut is_at_end) = (&response[8..], 0, true);
    for (topic, offsets) in topics {
        rest.advance(2 + topic.len() + 4);
        for offset in offsets {
            let (partition, code, end) = (rest.get_u32(), rest.get_i16(), rest.get_u64());
            ensure!(code == 0, "partition {partition} of {topic} gets the code {code}");
            rest.advance(8 + 4);
            let length = rest.get_u32();
            let mut batches = &rest[..length as usize];
            rest.advance(batches.len());
            while !batches.is_empty() {
                let field = |at: usize| (&batches[at..]).get_u32();
                ensure!(
                    { batches }.get_u64() == *offset,
                    "partition {partition} of {topic} skips offset {offset}"
                );
                *offset += u64::from(field(23)) + 1;
                batches.advance(12 + field(8) as usize);
            }
            (bytes, is_at_end) = (bytes + u64::from(length), is_at_end && *offset == end);
        }
    }
    Ok((bytes, is_at_end))
}
