//! The nodes of a lab: their processes, and their disks, which scenarios prepare and damage.

use std::fmt;
use std::fs;
use std::io;
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use tercet_client::v1;
pub(crate) use tercet_client::v1::agent_execute_request::Order;
use tercet_lab::ast::Wipe;
use tercet_lab::backend::{Done, WorldError};
use tercet_raft::{Incarnation, NodeId};
use tercet_replica::WAS_REMOVED;
use tercet_replica::prepare::{Forget, PreparedEntry, forget, identities, prepare, tear};
use tercet_wal::{FileDisk, StoredHardState, WalOptions};

use crate::processes::{Plan, Processes, StartOptions};

/// The size of a log segment in a lab. Small segments are created quickly.
const SEGMENT_BYTES: u64 = 1 << 20;
/// The longest time for a node that was started elsewhere to accept a connection.
const REACH: Duration = Duration::from_millis(300);

/// The nodes of a lab's cluster, on any machine.
pub trait NodeProcesses: fmt::Debug {
    /// Returns the addresses on which the nodes listen for clients, from n1 on.
    fn addresses(&self) -> &[String];
    /// Returns whether this program controls the processes and the disks of the nodes.
    fn is_in_control(&self) -> bool {
        true
    }
    /// Returns the directory of the cluster.
    fn dir(&self) -> &Path;
    /// Changes a node's process or its disk.
    ///
    /// # Errors
    /// The order does not fit the state of the node, or the system refuses it.
    fn execute(&mut self, node: NodeId, order: Order) -> Done;
    /// Returns whether a node's process exists.
    fn is_running(&mut self, node: NodeId) -> bool;
    /// Returns the last line that a node logged. It says why a process ended.
    fn last_line(&mut self, node: NodeId) -> String;
    /// Returns whether a node has ended because it is no member any more.
    fn is_removed(&mut self, node: NodeId) -> bool {
        !self.is_running(node) && self.last_line(node).contains(WAS_REMOVED)
    }
    /// Returns the address on which a node listens for its peers.
    ///
    /// # Errors
    /// This program does not know it.
    fn peer_address(&self, node: NodeId) -> Done<String>;
    /// Does what [`Processes::keep_addresses`] does, if the directory can have another run.
    ///
    /// # Errors
    /// The list cannot be written.
    fn keep_addresses(&self) -> Done {
        Ok(())
    }
    /// Stops all nodes.
    fn stop_all(&mut self);
}

/// Nodes on this machine.
#[derive(Debug)]
pub struct LabNodes {
    processes: Processes,
    cluster_name: String,
    /// The number of times that a node lost a part of its state. New incarnations contain it.
    wipes: u64,
}

fn words(error: impl fmt::Display) -> WorldError {
    WorldError(error.to_string())
}

fn at(path: &Path) -> impl FnOnce(io::Error) -> WorldError + '_ {
    move |error| WorldError(format!("{}: {error}", path.display()))
}

fn id_of(node: NodeId) -> usize {
    usize::from(node.slot())
}

const fn options() -> WalOptions {
    WalOptions {
        segment_bytes: SEGMENT_BYTES,
        log_id: 0,
        reserve_bytes: 64 << 20,
        tail_bytes: 8 << 20,
    }
}

impl LabNodes {
    /// Creates a cluster. None of its nodes runs yet.
    ///
    /// # Errors
    /// Its directory cannot be created.
    pub fn new(mut plan: Plan, cluster_name: &str) -> Done<Self> {
        plan.arguments.extend([
            "--lab".to_owned(),
            format!("--cluster-name={cluster_name}"),
            format!("--segment={SEGMENT_BYTES}"),
        ]);
        let processes = Processes::new(plan).map_err(words)?;
        Ok(Self { processes, cluster_name: cluster_name.to_owned(), wipes: 0 })
    }

    fn disk(&self, node: NodeId) -> Done<FileDisk> {
        let dir = self.processes.data(id_of(node));
        FileDisk::open(dir.clone())
            .map_err(|error| WorldError(format!("{}: {error}", dir.display())))
    }

    /// Creates the data directory of a node that never ran.
    fn prepare(&self, node: NodeId, given: v1::AgentPrepare) -> Done {
        let count = u8::try_from(self.processes.founders()).unwrap_or(u8::MAX);
        let ids: Vec<NodeId> = (1..=count).filter_map(NodeId::new).collect();
        let identity = identities(&self.cluster_name, &ids, given.seed)
            .into_iter()
            .find(|identity| identity.node == node)
            .ok_or_else(|| WorldError(format!("there is no {node} in the cluster")))?;
        let vote = u8::try_from(given.voted).ok().filter(|slot| *slot > 0);
        let hard_state = StoredHardState { term: given.term, vote };
        let entry = |entry: v1::AgentEntry| PreparedEntry {
            term: entry.term,
            value: Some(Bytes::from(entry.value)),
        };
        let log: Vec<PreparedEntry> = given.log.into_iter().map(entry).collect();
        prepare(&mut self.disk(node)?, &identity, hard_state, &log, options()).map_err(words)
    }

    /// Removes a part of the state of a node that is down. The node keeps its right to vote.
    fn forget(&mut self, node: NodeId, what: Wipe) -> Done {
        self.wipes += 1;
        let what = match what {
            Wipe::Log => Forget::Log,
            Wipe::Meta => Forget::HardState,
            Wipe::All => Forget::All,
        };
        let incarnation = Incarnation(u128::from(node.slot()) << 64 | u128::from(self.wipes));
        forget(&mut self.disk(node)?, what, incarnation, options()).map_err(words)
    }

    /// Deletes files of a node. The node may be running.
    fn delete(&self, node: NodeId, what: Wipe) -> Done {
        let data = self.processes.data(id_of(node));
        let remove = |path: &Path| match fs::remove_file(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(at(path)(error)),
            Ok(()) | Err(_) => Ok(()),
        };
        match what {
            Wipe::Meta => remove(&data.join("identity")),
            Wipe::Log => {
                let wal = data.join("wal");
                for entry in fs::read_dir(&wal).map_err(at(&wal))? {
                    remove(&entry.map_err(at(&wal))?.path())?;
                }
                Ok(())
            }
            Wipe::All => fs::remove_dir_all(&data).map_err(at(&data)),
        }
    }
}

fn wipe_of(name: &str) -> Done<Wipe> {
    Wipe::from_name(name)
        .ok_or_else(|| WorldError(format!("{name:?} is neither log nor meta nor all")))
}

impl NodeProcesses for LabNodes {
    fn addresses(&self) -> &[String] {
        self.processes.addresses()
    }

    fn dir(&self) -> &Path {
        self.processes.dir()
    }

    fn execute(&mut self, node: NodeId, order: Order) -> Done {
        let id = id_of(node);
        match order {
            Order::Prepare(given) => self.prepare(node, given),
            Order::Start(v1::AgentStart { arguments }) => {
                let options = StartOptions { arguments, ..StartOptions::default() };
                self.processes.start(id, &options).map_err(words)
            }
            Order::Kill(_) => self.processes.kill(id).map(drop).map_err(words),
            Order::NewMachine(_) => self.processes.new_machine(id).map_err(words),
            Order::Pause(_) => self.processes.pause(id).map_err(words),
            Order::Resume(_) => self.processes.resume(id).map_err(words),
            Order::Forget(what) => self.forget(node, wipe_of(&what)?),
            Order::Delete(what) => self.delete(node, wipe_of(&what)?),
            Order::Tear(count) => {
                let count = usize::try_from(count).unwrap_or(usize::MAX);
                tear(&mut self.disk(node)?, count, options()).map_err(words)
            }
        }
    }

    fn is_running(&mut self, node: NodeId) -> bool {
        self.processes.is_running(id_of(node))
    }

    fn last_line(&mut self, node: NodeId) -> String {
        self.processes.last_line(id_of(node))
    }

    fn peer_address(&self, node: NodeId) -> Done<String> {
        Ok(self.processes.peer_addresses()[id_of(node) - 1].clone())
    }

    fn keep_addresses(&self) -> Done {
        self.processes.keep_addresses().map_err(words)
    }

    fn stop_all(&mut self) {
        self.processes.stop_all();
    }
}

/// Nodes that somebody else started. The lab talks to them, but cannot change their processes and
/// disks.
#[derive(Debug)]
pub struct ForeignNodes(pub Vec<String>);

impl ForeignNodes {
    /// Returns the answer to `add` or `replace` without an address.
    pub fn needs_address(node: NodeId) -> WorldError {
        WorldError(format!(
            "the nodes were started elsewhere: start {node} yourself, and say peer=HOST:PORT here"
        ))
    }
}

impl NodeProcesses for ForeignNodes {
    fn addresses(&self) -> &[String] {
        &self.0
    }

    fn is_in_control(&self) -> bool {
        false
    }

    fn dir(&self) -> &Path {
        Path::new("")
    }

    fn execute(&mut self, node: NodeId, order: Order) -> Done {
        let what = match order {
            Order::NewMachine(_) => return Err(Self::needs_address(node)),
            Order::Start(_) => "start it there again, with the same command as before".to_owned(),
            Order::Prepare(_)
            | Order::Kill(_)
            | Order::Pause(_)
            | Order::Resume(_)
            | Order::Forget(_)
            | Order::Delete(_)
            | Order::Tear(_) => "its process and its disk can only be changed there".to_owned(),
        };
        Err(WorldError(format!("{node} was started elsewhere: {what}")))
    }

    fn is_running(&mut self, node: NodeId) -> bool {
        self.0[id_of(node) - 1]
            .parse()
            .map_or(true, |address| TcpStream::connect_timeout(&address, REACH).is_ok())
    }

    fn last_line(&mut self, _: NodeId) -> String {
        "its log is where it was started".to_owned()
    }

    fn peer_address(&self, node: NodeId) -> Done<String> {
        Err(Self::needs_address(node))
    }

    fn stop_all(&mut self) {}
}
