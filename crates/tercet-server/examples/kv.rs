//! A replicated key-value store. Run it in three terminals, with the numbers 1, 2 and 3:
//!
//! ```console
//! $ cargo run -p tercet-server --example kv 1
//! set color dark red
//! ok
//! get color
//! dark red
//! ```
//!
//! Each process has a copy of the map, and a node that has the log. A `set` or a `del` is not applied
//! to the map directly: it is appended to a stream, which has the same records in the same order on
//! all nodes. Every process applies them in this order, so all maps are the same.
//!
//! The answer `ok` means that the record is on disk on two of the three nodes. Kill any process
//! with `kill -9`, and the other two go on. Start it again, and its map is made again from the
//! stream. That is compacted: the leader removes each record that a later one of its key replaces. So the
//! stream grows with the keys and not with the commands, and the store needs no snapshots.
//!
//! A `get` sees every `set` that was answered before, in whichever terminal. A majority confirms to
//! the node where the stream ends, and the map is read when it has all records up to there.
#![allow(clippy::print_stdout, reason = "the answers go to standard output")]

use std::collections::BTreeMap;
use std::error::Error;

use tercet_client::v1::{Compaction, NewRecord, Retention, StreamRecord};
use tercet_client::{ApiError, Replicated, StreamHandle};
use tercet_server::{Node, ServerConfig};
use tokio::sync::OnceCell;

type Map = BTreeMap<String, String>;

/// Carries out a record. One without a value is a tombstone, and deletes its key.
fn apply(map: &mut Map, record: &StreamRecord) {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    match &record.value {
        Some(value) => map.insert(text(record.key()), text(value)),
        None => map.remove(&text(record.key())),
    };
}

/// Appends a record. The first one creates the stream, because at the start a majority may be missing.
async fn write(stream: &StreamHandle, record: NewRecord) -> Result<String, ApiError> {
    static ID: OnceCell<u64> = OnceCell::const_new();
    ID.get_or_try_init(|| stream.create_compacted(Compaction::default(), Retention::default()))
        .await?;
    stream.append([record]).await.map(|_| "ok".to_owned())
}

/// Takes the number of the node, and the first of six ports if they are not to begin at 7101.
#[tokio::main]
pub async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let id: u8 = arguments.next().ok_or("which node is this: 1, 2 or 3?")?.parse()?;
    let port: u16 = arguments.next().map_or(Ok(7101), |port| port.parse())?;

    let clients = ([127, 0, 0, 1], port + u16::from(id) - 1);
    let nodes = [(1, port + 3), (2, port + 4), (3, port + 5)];
    let nodes = nodes.map(|(id, port)| (id, format!("127.0.0.1:{port}")));
    let node = Node::start(ServerConfig::new(id, nodes, format!("kv-data/n{id}"), clients)).await?;
    let stream = node.client().stream("kv");
    let map = Replicated::of_compacted(stream.clone(), apply);

    for line in std::io::stdin().lines() {
        let line = line?;
        let answer = match line.splitn(3, ' ').collect::<Vec<_>>()[..] {
            ["set", key, value] => {
                write(&stream, NewRecord::new(value.to_owned()).with_key(key.to_owned())).await
            }
            ["del", key] => write(&stream, NewRecord::tombstone(key.to_owned())).await,
            ["get", key] => {
                map.read(|map| map.get(key).cloned().unwrap_or("no value".to_owned())).await
            }
            // The leader also does this by itself, once the stream has grown by a megabyte.
            ["compact" | "trim"] => stream.compact().await.map(|()| "ok".to_owned()),
            _ => Ok("set KEY VALUE, get KEY, del KEY, or compact".to_owned()),
        };
        println!("{}", answer.unwrap_or_else(|error| format!("error: {error}")));
    }
    Ok(node.stop().await?)
}
