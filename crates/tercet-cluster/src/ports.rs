//! Free ports for nodes, which other programs on this machine do not choose at the same time.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicU16, Ordering};

use socket2::{Domain, Socket, Type};
use tercet_raft::random;

/// Finds free ports, and [reserves](reserve_port) them. They lie below those that the system gives
/// to outgoing connections, so that no connection takes one before its node starts.
///
/// # Errors
/// There are not enough free ports.
pub fn free_ports(count: usize) -> io::Result<Vec<u16>> {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    const FIRST: u16 = 12_000;
    const RANGE: u16 = 18_000;
    // Programs that run at the same time begin their search at different ports.
    let start = random::mix(std::process::id().into()) % u64::from(RANGE);
    let start = u16::try_from(start).expect("below the range");
    let mut ports = Vec::new();
    for _ in 0..RANGE {
        if ports.len() == count {
            return Ok(ports);
        }
        let step = NEXT.fetch_add(1, Ordering::Relaxed) % RANGE;
        let port = FIRST + (start + step) % RANGE;
        if reserve_port(port).is_ok() {
            ports.push(port);
        }
    }
    Err(io::Error::other("this machine has no free ports"))
}

/// Reserves a port on loopback for about a minute, also while its node is down.
///
/// It leaves a connection in `TIME_WAIT` there. That fails the next reservation, which binds without
/// `SO_REUSEADDR`, but not a listener, which binds with it.
///
/// # Errors
/// The port is in use, or reserved.
pub fn reserve_port(port: u16) -> io::Result<()> {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let listener = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    listener.bind(&address.into())?;
    // Linux lets a listener pass only sockets that have the option, too.
    listener.set_reuse_address(true)?;
    listener.listen(8)?;
    let _client = TcpStream::connect(address)?;
    // The end that closes first stays in `TIME_WAIT`.
    drop(listener.accept()?);
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_port_stays_reserved_while_its_node_comes_and_goes() {
        let port = free_ports(1).unwrap()[0];
        for _ in 0..2 {
            assert_eq!(reserve_port(port).unwrap_err().kind(), io::ErrorKind::AddrInUse);
            TcpListener::bind((Ipv4Addr::LOCALHOST, port)).expect("a node can listen");
        }
    }
}
