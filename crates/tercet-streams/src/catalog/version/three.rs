//! Encodes and decodes the rows of a catalog of cluster version 3, which old logs still have. Each
//! stream has its offsets with the names of their consumers. Each *window*, the last batches of a
//! producer in one stream, has the name of that stream.

use bytes::{Buf as _, BufMut as _};

use crate::catalog::producers::{BatchWindow, Producer, Written};
use crate::catalog::{Catalog, Edit, Stream, StreamEdit};
use crate::format::{Change, get_name, get_position, put_count, put_position, put_text};

pub(super) fn encode_streams(catalog: &Catalog, out: &mut Vec<u8>) {
    for (id, stream) in catalog.by_id(0) {
        stream.encode_common(id, out);
        put_count(out, stream.offsets.len());
        for (consumer, offset) in &stream.offsets {
            put_text(out, consumer.as_str());
            put_position(out, offset);
        }
    }
}

pub(super) fn decode_stream(catalog: &mut Catalog, rest: &mut &[u8]) -> Option<()> {
    let (id, stream) = Stream::decode_common(catalog, rest)?;
    catalog.edit(Edit::Stream(StreamEdit::Insert(id, Box::new(stream))));
    for _ in 0..rest.try_get_u32_le().ok()? {
        let name = get_name(rest)?.as_str().parse().ok()?;
        let offset = get_position(rest)?;
        catalog.change(id, Change::Offset(name, Some(offset))).ok()?;
    }
    Some(())
}

pub(super) fn encode_window(catalog: &Catalog, window: &BatchWindow, out: &mut Vec<u8>) {
    put_text(out, catalog.streams[&window.stream].name.as_str());
    out.put_u16_le(window.epoch);
    window.batches.iter().for_each(|batch| batch.encode(out));
}

pub(super) fn decode_window(
    catalog: &Catalog,
    producer: &mut Producer,
    rest: &mut &[u8],
) -> Option<()> {
    let name = get_name(rest)?;
    let epoch = rest.try_get_u16_le().ok()?;
    let found = catalog.find(name.as_str());
    let mut window = BatchWindow::empty(found.map_or(0, |(id, _)| id), &name, epoch);
    for batch in &mut window.batches {
        *batch = Written::decode(rest)?;
    }
    // Release 0.2.0 kept the windows of deleted streams. Such a window is left out. The producer
    // then counts as not registered, so its first batch for a stream may have any sequence.
    if found.is_some_and(|(_, stream)| window.last_seq() < stream.extent.next_seq) {
        producer.windows.push(window);
    } else {
        producer.is_registered = false;
    }
    Some(())
}
