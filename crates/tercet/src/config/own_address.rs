//! Which member this machine is, and where it listens.
//!
//! A machine's own name is the one that it can trust least. Debian maps it to 127.0.1.1, and in a
//! container it may resolve late, or still to an earlier address.

use std::collections::BTreeMap;
use std::net::{
    IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, ToSocketAddrs as _, UdpSocket,
};

/// Splits an address whose host is a name that other machines can use, too.
fn named(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    let is_name = host != "localhost" && host.trim_matches(['[', ']']).parse::<IpAddr>().is_err();
    is_name.then_some((host, port.parse().ok()?))
}

fn resolve(address: &str) -> Vec<IpAddr> {
    address.to_socket_addrs().into_iter().flatten().map(|socket| socket.ip()).collect()
}

/// A socket can only be bound to an address of its machine.
fn is_own(address: &IpAddr) -> bool {
    UdpSocket::bind((*address, 0)).is_ok()
}

/// Returns the members that have an address of this machine. Without any, its host name decides.
pub(crate) fn members_here(members: &BTreeMap<u8, String>) -> Vec<u8> {
    let those = |is_here: &dyn Fn(&str) -> bool| -> Vec<u8> {
        members.iter().filter(|(_, address)| is_here(address)).map(|(id, _)| *id).collect()
    };
    let by_address = those(&|address| resolve(address).iter().any(is_own));
    if !by_address.is_empty() {
        return by_address;
    }
    let own = rustix::system::uname().nodename().to_string_lossy().to_lowercase();
    let label = |host: &str| host.split('.').next().map(str::to_lowercase);
    those(&|address| named(address).is_some_and(|(host, _)| label(host) == label(&own)))
}

/// Returns whether this machine lacks an address. An IPv6 address is missing until duplicate address
/// detection has ended.
pub(crate) fn is_missing(mut address: SocketAddr) -> bool {
    address.set_port(0);
    UdpSocket::bind(address)
        .is_err_and(|error| error.kind() == std::io::ErrorKind::AddrNotAvailable)
}

/// Returns the socket on all addresses of this machine, and a warning, if others could not reach a
/// node that listens at what its own `address` resolves to. `others` are the addresses of its peers.
pub(crate) fn instead_of<'a>(
    address: &str,
    mut others: impl Iterator<Item = &'a str>,
) -> Option<(SocketAddr, String)> {
    let (host, port) = named(address)?;
    let found = resolve(address);
    let why = match (found.first(), found.iter().find(|found| is_own(found))) {
        (None, _) => "does not resolve".to_owned(),
        (Some(first), None) => format!("resolves to {first}, which is not of this machine"),
        // Several nodes on one machine may each have a name for an address on loopback.
        (_, Some(own))
            if own.is_loopback()
                && !others.any(|other| resolve(other).iter().any(IpAddr::is_loopback)) =>
        {
            format!("resolves to {own} here, which no other machine can reach")
        }
        (_, Some(_)) => return None,
    };
    let all = SocketAddr::new(all_addresses(), port);
    Some((all, format!("{host} {why}: this node listens on {all} instead")))
}

/// Returns the address that stands for all of this machine's, of both families if it can.
fn all_addresses() -> IpAddr {
    let takes_both = TcpListener::bind((Ipv6Addr::UNSPECIFIED, 0))
        .and_then(|listener| {
            TcpStream::connect((Ipv4Addr::LOCALHOST, listener.local_addr()?.port()))
        })
        .is_ok();
    if takes_both { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The resolver reads `127.1` as a number, so these need no name server.
    #[test]
    fn a_name_that_others_cannot_reach_is_not_listened_on() {
        let warning = |address, other| instead_of(address, std::iter::once(other));
        let (all, why) = warning("127.1:7201", "192.0.2.2:7201").unwrap();
        assert!(all.ip().is_unspecified() && all.port() == 7201, "{all}");
        assert!(why.starts_with("127.1 resolves to 127.0.0.1 here"), "{why}");
        assert!(
            warning("192.0.513:7201", "192.0.2.2:7201").unwrap().1.contains("not of this machine")
        );
        assert_eq!(warning("127.1:7201", "127.0.0.2:7201"), None);
        for meant in ["127.0.0.1:7201", "[::1]:7201", "localhost:7201"] {
            assert_eq!(warning(meant, "192.0.2.2:7201"), None);
        }
    }
}
