//! The errors that keep a directory from being opened, and those that stop a replica.

pub(crate) use tercet_streams::Unsupported;
use tercet_streams::{InconsistentEntry, MachineFailure};
use tercet_wal::WalError;

use crate::identity::IdentityError;
use crate::migrate::MigrationError;

/// An error after which a replica must stop. It acknowledges nothing after this error. The variants
/// say what the driver does next.
#[derive(Clone, PartialEq, Eq, Hash, Debug, thiserror::Error)]
pub enum Fatal {
    /// A file of the node could not be written, synced or read. The driver stops the node.
    #[error("{0}")]
    Disk(String),
    /// The node lost its state: its log is not the one that it wrote, or belongs to another
    /// generation of the cluster. The driver opens the directory again and passes this text to
    /// [`Replica::open`](crate::Replica::open), so that the node rejoins.
    #[error("this node has lost its state: {0}")]
    StateLost(String),
    /// The node is no member any more. The driver stops the node.
    #[error("{0}")]
    Removed(String),
    /// The node has begun a second log of a running cluster. The driver opens the directory again,
    /// and the node then serves nothing.
    #[error("{0}")]
    Fenced(String),
    /// The node needs a newer program. The driver stops the node.
    #[error(transparent)]
    Unsupported(Unsupported),
    /// An entry contradicts those before it. The driver stops the node.
    #[error(
        "{0}. This is a bug: please report it, and keep the directory. If the other nodes run, move the \
         directory away, and the node rejoins. If all stop here, restore a backup up to the entry before \
         (tercet restore --until-entry)"
    )]
    Inconsistent(InconsistentEntry),
}

impl From<MachineFailure> for Fatal {
    fn from(failure: MachineFailure) -> Self {
        match failure {
            MachineFailure::Wal(error) => fatal(error),
            MachineFailure::Unsupported(what) => Self::Unsupported(what),
            MachineFailure::Inconsistent(entry) => Self::Inconsistent(entry),
        }
    }
}

/// Returns the sentence for a node that was removed.
pub(crate) fn removed(node: u8) -> String {
    format!(
        "node {node} {WAS_REMOVED}, or another machine has its place: nobody waits for \
         this directory. To use this machine again, move the directory away, add the node \
         (tercet member add {node} --peer HOST:PORT), and start it"
    )
}

/// These words are in the last message of a node that ends because it is no member any more.
pub const WAS_REMOVED: &str = "was removed from the cluster";

/// The reason why a directory cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The directory belongs to another cluster.
    #[error(
        "the directory belongs to the cluster \"{found}\", not to \"{expected}\": give this node its own directory"
    )]
    OtherCluster {
        /// The cluster's name in the directory.
        found: String,
        /// The configured name.
        expected: String,
    },
    /// The directory belongs to another cluster than the configured id says.
    #[error(
        "the directory belongs to the cluster {found:032x}, and cluster.id is {expected:032x}: correct \
         the id (tercet members --toml), or move the directory away, and the node joins that cluster"
    )]
    OtherId {
        /// The origin in the directory.
        found: u128,
        /// The configured id.
        expected: u128,
    },
    /// The directory belongs to another slot.
    #[error(
        "the directory belongs to node {found}, not to node {expected}: give each node its own directory"
    )]
    OtherNode {
        /// The slot in the directory.
        found: u8,
        /// The configured slot.
        expected: u8,
    },
    /// The node was removed from its cluster.
    #[error("{}", removed(*node))]
    Removed {
        /// The slot of the node.
        node: u8,
    },
    /// The identity file cannot be read or written, or has another format.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The directory needs a newer program.
    #[error(transparent)]
    Unsupported(#[from] Unsupported),
    /// The directory is of release 0.1.0, and cannot be migrated.
    #[error(transparent)]
    Migration(#[from] MigrationError),
    /// A restore into the directory did not end.
    #[error("a restore into this directory was interrupted: run `tercet restore` again")]
    HalfRestored,
    /// The log cannot be opened. If a log is missing or corrupt, only a survivor (`tercet recover`)
    /// returns this error. Any other node has then lost its state, and rejoins.
    #[error(transparent)]
    Wal(#[from] WalError),
    /// The file system failed.
    #[error("{op}: {source}")]
    Io {
        /// The operation that failed.
        op: &'static str,
        /// The error of the file system.
        source: std::io::Error,
    },
}

/// Returns a function that adds the failed operation to an error of the file system.
pub(crate) fn io(op: &'static str) -> impl FnOnce(std::io::Error) -> OpenError {
    move |source| OpenError::Io { op, source }
}

/// Decides whether an error of the log means that the node rejoins, or that it stops.
pub(crate) fn fatal(error: WalError) -> Fatal {
    match error {
        WalError::Lost { .. }
        | WalError::Corrupt { .. }
        | WalError::Missing { .. }
        | WalError::Faulty { .. }
        // The next start could not write to this place either, so the node begins a new log.
        | WalError::Unrepairable { .. } => Fatal::StateLost(error.to_string()),
        WalError::Io { .. } | WalError::Newer { .. } | WalError::Poisoned | WalError::Full => {
            Fatal::Disk(error.to_string())
        }
    }
}

/// Converts an error with which a running process failed to open its log.
pub(crate) fn open_failed(error: OpenError) -> Fatal {
    if let OpenError::Unsupported(what) = error {
        return Fatal::Unsupported(what);
    }
    Fatal::Disk(error.to_string())
}
