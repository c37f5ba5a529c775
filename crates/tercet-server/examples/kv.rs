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
//! Each process has a copy of the map, and a node that has the log. A `set` is not applied to the
//! map directly: it is appended to the log, which has the same records in the same order on all
//! nodes. Every process applies them in this order, so all maps are the same.
//!
//! The answer `ok` means that the command is on disk on two of the three nodes. Kill any process
//! with `kill -9`, and the other two go on. Start it again, and its map is made again from the
//! latest snapshot and the commands after it. Every hundredth `set` writes a snapshot, which is stored
//! in the cluster, too. `trim` writes one at once, and deletes the commands that it contains.
//!
//! A `get` sees every `set` that was answered before, in whichever terminal. A majority confirms to
//! the node where the log ends, and the map is read when it has all commands up to there.
#![allow(clippy::print_stdout, reason = "the answers go to standard output")]

use std::collections::BTreeMap;
use std::error::Error;

use tercet_client::{Replicated, v1::Record};
use tercet_server::{Node, ServerConfig};

/// The number of commands from one snapshot to the next.
const SNAPSHOT_EVERY: u64 = 100;

/// Carries out a command of the log. The result depends on the map and the command alone.
fn apply(map: &mut BTreeMap<String, String>, record: &Record) {
    let command = String::from_utf8_lossy(&record.value);
    if let Some((key, value)) = command.split_once(' ') {
        map.insert(key.to_owned(), value.to_owned());
    }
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
    let map = Replicated::new(node.client(), BTreeMap::new(), apply).with_snapshots(
        |map| serde_json::to_vec(map).expect("the keys are strings"),
        |bytes| Ok(serde_json::from_slice(bytes)?),
    );

    for line in std::io::stdin().lines() {
        let line = line?;
        let answer = match line.split_once(' ') {
            Some(("set", command)) if command.contains(' ') => {
                let done = node.client().submit([command.to_owned()]).await;
                if done.as_ref().is_ok_and(|done| done.first_seq % SNAPSHOT_EVERY == 0) {
                    // If this fails, the older snapshot stays.
                    let _ = map.snapshot().await;
                }
                done.map(|_| "ok".to_owned())
            }
            Some(("get", key)) => {
                map.read(|map| map.get(key).cloned().unwrap_or("no value".to_owned())).await
            }
            None if line == "trim" => map.snapshot_and_trim().await.map(|_| "ok".to_owned()),
            _ => Ok("set KEY VALUE, get KEY, or trim".to_owned()),
        };
        println!("{}", answer.unwrap_or_else(|error| format!("error: {error}")));
    }
    Ok(node.stop().await?)
}
