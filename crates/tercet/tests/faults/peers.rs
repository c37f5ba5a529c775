//! Tests of strangers and broken peers on the port for peers. Anyone who has seen the HELLO of a
//! real peer can send the same one. This must neither fill the node's memory nor keep the real peer
//! out.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

use anyhow::{Context as _, ensure};
use tercet_testkit::{Cluster, StartOptions};

use super::memory::resident_mib;
use crate::{PATIENCE, on_three};

/// The number of false connections. It is larger than the number of links that a node has in any
/// cluster.
const COPIES: usize = 40;
/// The beginning of a frame, up to its two lengths: the magic bytes, the version, the kind for Raft
/// messages, and a checksum, which is not checked before the frame is complete.
const FRAME: [u8; 8] = [0x43, 0x54, 1, 4, 0, 0, 0, 0];
const FRAME_BYTES: usize = 15 << 20;
/// The most memory that incomplete frames may use in a node with two peers, and 16 MiB for
/// everything else.
const MEMORY_MIB: u64 = 64 + 16;

/// Returns the first frames that the peers of a node send on their links. The node must be down,
/// because this listens at its address.
fn hellos_to(cluster: &Cluster, id: usize) -> anyhow::Result<BTreeSet<Vec<u8>>> {
    let listener = TcpListener::bind(cluster.peer_address(id))?;
    let mut hellos = BTreeSet::new();
    // There are two peers with two links each.
    while hellos.len() < 4 {
        let (mut stream, _) = listener.accept()?;
        stream.set_read_timeout(Some(PATIENCE))?;
        let mut hello = vec![0; 16];
        stream.read_exact(&mut hello)?;
        let length = u32::from_le_bytes(hello[8..12].try_into()?);
        stream.take(length.into()).read_to_end(&mut hello)?;
        hellos.insert(hello);
    }
    Ok(hellos)
}

/// Starts the cluster. Returns a follower, and the first frames that its peers send to it.
fn overheard(cluster: &mut Cluster) -> anyhow::Result<(usize, BTreeSet<Vec<u8>>)> {
    cluster.start_all()?;
    let follower = 1 + cluster.await_leader()? % 3;
    cluster.await_healed()?;
    cluster.stop(follower)?;
    let hellos = hellos_to(cluster, follower)?;
    cluster.start(follower)?;
    cluster.await_healed()?;
    Ok((follower, hellos))
}

#[test]
#[ignore = "run by cargo xtask test"]
fn half_sent_frames_take_little_memory() {
    on_three("half_sent_frames_take_little_memory", 1, |cluster, run| {
        let (id, hellos) = overheard(cluster)?;
        let before = resident_mib(cluster, id)?;
        let mut frame = [&FRAME[..], &[0; 4], &u32::try_from(FRAME_BYTES)?.to_le_bytes()].concat();
        frame.resize(frame.len() + FRAME_BYTES - 1, 0);
        let mut open = Vec::new();
        let mut most = 0;
        for hello in hellos.iter().cycle().take(COPIES) {
            let mut stream = TcpStream::connect(cluster.peer_address(id))?;
            // The node may have closed the connection already.
            let _ = stream.write_all(hello).and_then(|()| stream.write_all(&frame));
            open.push(stream);
            most = most.max(resident_mib(cluster, id)?);
        }
        run.note(format!("{before} MiB, with {COPIES} half-sent frames {most} MiB"));
        ensure!(most <= before + MEMORY_MIB, "memory grew from {before} to {most} MiB");
        drop(open);
        cluster.await_healed()
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn copied_hellos_keep_no_peer_out() {
    on_three("copied_hellos_keep_no_peer_out", 1, |cluster, _| {
        let (id, hellos) = overheard(cluster)?;
        let others: Vec<usize> = (1..=3).filter(|other| *other != id).collect();
        for other in &others {
            cluster.kill(*other)?;
        }
        let mut open = Vec::new();
        for hello in hellos.iter().cycle().take(2 * COPIES) {
            let mut stream = TcpStream::connect(cluster.peer_address(id))?;
            let _ = stream.write_all(hello);
            open.push(stream);
        }
        for other in others {
            cluster.start(other)?;
        }
        cluster.await_healed()?;
        drop(open);
        Ok(())
    });
}

/// Checks that the limits of the leader apply to a request that another node has forwarded.
#[test]
#[ignore = "run by cargo xtask test"]
fn a_leader_has_limits_of_its_own() {
    on_three("a_leader_has_limits_of_its_own", 1, |cluster, _| {
        cluster.start_all()?;
        let follower = 1 + cluster.await_leader()? % 3;
        cluster.await_healed()?;
        cluster.stop(follower)?;
        let file = cluster.dir().join("generous.toml");
        fs::write(&file, "[limits]\nvalue = \"2MiB\"\n")?;
        let arguments = vec![format!("--config={}", file.display())];
        cluster.start_with(follower, &StartOptions { arguments, ..StartOptions::default() })?;
        cluster.await_healed()?;
        let mut stream = TcpStream::connect(cluster.address(follower))?;
        stream.set_read_timeout(Some(PATIENCE))?;
        let value = vec![b'x'; 3 << 19];
        let head = format!(
            "POST /v1/records HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: {}\r\n\r\n",
            value.len()
        );
        stream.write_all(head.as_bytes())?;
        stream.write_all(&value)?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        ensure!(answer.contains("TOO_LARGE") && answer.contains("1048576 are allowed"), "{answer}");
        let status = cluster.status(follower).context("the follower answers")?;
        ensure!(status.next_seq == 1, "nothing was appended, but {} is next", status.next_seq);
        Ok(())
    });
}
