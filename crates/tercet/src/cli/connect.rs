//! Opens the client of a command, and says early if no node can be reached.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::sync::mpsc::channel;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tercet_client::{Access, Client, Pki};
use tercet_server::Security;
use tercet_text::show_time;

use super::nodes::Nodes;
use crate::output::{self, Failure};

/// The time limit for opening a connection.
pub(crate) const CONNECT: Duration = Duration::from_millis(500);

/// The advice for a client that finds no node.
pub(crate) const START_A_CLUSTER: &str = "start these nodes, or name others with --node; `tercet dev` starts a new cluster on this machine";

/// Checks that a node accepts connections. If none does, a client need not wait for an answer.
pub(crate) fn check_reachable<'a>(
    addresses: impl IntoIterator<Item = &'a str>,
    next_step: &str,
) -> anyhow::Result<()> {
    let (sender, answers) = channel();
    for address in addresses {
        let (address, sender) = (address.to_owned(), sender.clone());
        std::thread::spawn(move || {
            let refusal = connect(&address).err();
            // Nobody listens if another node has answered already.
            let _ = sender.send((address, refusal));
        });
    }
    drop(sender);
    let mut refused: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (address, refusal) in answers {
        let Some(error) = refusal else { return Ok(()) };
        let is_from_system = error.raw_os_error().is_some();
        let why = if is_from_system { error.kind().to_string() } else { error.to_string() };
        refused.entry(why).or_default().insert(address);
    }
    let refused: Vec<String> = refused
        .into_iter()
        .map(|(why, addresses)| {
            format!("{why} at {}", addresses.into_iter().collect::<Vec<_>>().join(", "))
        })
        .collect();
    let why = format!("no node answers ({})\n{next_step}", refused.join("; "));
    Err(Failure::new(3, why).into())
}

fn connect(address: &str) -> std::io::Result<()> {
    let mut result = Err(std::io::ErrorKind::AddrNotAvailable.into());
    for address in address.to_socket_addrs()? {
        result = TcpStream::connect_timeout(&address, CONNECT).map(drop);
        if result.is_ok() {
            break;
        }
    }
    result
}

/// Creates the client for a command. Fails at once if no node accepts connections.
pub(crate) fn open(nodes: &Nodes) -> anyhow::Result<Client> {
    let (addresses, access) = nodes.resolve()?;
    check_reachable(addresses.iter().map(String::as_str), START_A_CLUSTER)?;
    if let Some(Access::Certificate(pki)) = &access {
        warn_of_expiry(pki);
    }
    Client::with_access(&addresses, access.as_ref())
        .map_err(|error| Failure::new(2, format!("--node: {}", error.message)).into())
}

/// Warns of the client's own certificates. In TLS 1.3, a client that is refused may see only a closed connection.
fn warn_of_expiry(pki: &Pki) {
    let own = Security { client_pki: Some(pki.clone()), ..Security::default() }.certificates();
    let is_past = |ms| UNIX_EPOCH + Duration::from_millis(ms) < SystemTime::now();
    let sent = own.iter().filter(|it| it.is_in_chain() && it.role != "authority");
    for due in sent.filter(|it| is_past(it.renewal_ms)) {
        let state = if is_past(due.expiry_ms) { "has expired" } else { "expires" };
        output::note(&format!(
            "warning: in TERCET_CERT, \"{}\" {state} at {}. The nodes refuse an expired certificate: renew it",
            due.subject,
            show_time(due.expiry_ms)
        ));
    }
}
