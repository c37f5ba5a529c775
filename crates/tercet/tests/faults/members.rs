//! Members that change while clients submit: machines are added, removed and replaced, and some are
//! killed on the way.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use tercet_client::Reason;
use tercet_client::v1::ChangeMemberRequest;
use tercet_client::v1::change_member_request::Change;
use tercet_testkit::{Cluster, Load, Options};

use crate::{PATIENCE, Run, TERCET, on_cluster};

/// The number of clients that submit.
const CLIENTS: u64 = 4;
/// The exit code of a node that was removed.
const REMOVED: i32 = 13;

/// Changes a member with the program, and returns what it prints.
fn member(cluster: &Cluster, arguments: &[&str]) -> anyhow::Result<String> {
    let nodes = cluster.addresses().join(",");
    let done =
        Command::new(TERCET).arg("member").args(arguments).args(["--node", &nodes]).output()?;
    let error = String::from_utf8_lossy(&done.stderr);
    ensure!(done.status.success(), "member {arguments:?}: {error}");
    Ok(String::from_utf8(done.stdout)?)
}

/// Waits until exactly these nodes vote, and each of them knows its leader.
fn await_voters(cluster: &Cluster, voters: &[u32]) -> anyhow::Result<()> {
    let what = format!("{voters:?} vote");
    cluster.await_statuses(&what, |statuses| {
        let members = cluster.run(cluster.client().members());
        let votes = |members: tercet_client::v1::MembersResponse| {
            let all = members.members.into_iter();
            all.filter(|member| member.state == "voter").map(|member| member.id).collect::<Vec<_>>()
        };
        members.is_ok_and(|members| votes(members) == voters)
            && voters.iter().all(|id| {
                let status = statuses[*id as usize - 1].as_ref();
                status.is_some_and(|status| matches!(&*status.role, "leader" | "follower"))
            })
    })
}

/// Starts a machine with an empty directory, and adds it.
fn add(cluster: &mut Cluster, id: usize) -> anyhow::Result<()> {
    cluster.start(id)?;
    let address = cluster.peer_address(id);
    member(cluster, &["add", &id.to_string(), "--peer", &address])?;
    Ok(())
}

#[test]
#[ignore = "run by cargo xtask test"]
fn grow_shrink_and_replace() {
    let body = || -> anyhow::Result<()> {
        let repeat = "cargo xtask e2e grow_shrink_and_replace".to_owned();
        let options = Options { nodes: 5, spares: 2, arguments: Vec::new(), repeat };
        let mut cluster = Cluster::new(TERCET.path(), options)?;
        for id in 1..=3 {
            cluster.start(id)?;
        }
        cluster.await_leader()?;
        let load = Load::start(cluster.addresses(), CLIENTS, 1);
        load.await_progress(50, PATIENCE);

        // Three become five. The leader is killed while the first newcomer joins.
        add(&mut cluster, 4)?;
        let leader = cluster.await_leader()?;
        cluster.kill(leader)?;
        cluster.start(leader)?;
        add(&mut cluster, 5)?;
        await_voters(&cluster, &[1, 2, 3, 4, 5])?;
        load.await_progress(50, PATIENCE);

        // Five become three. One of those that go leads, and hands over.
        let leader = cluster.await_leader()?;
        let other = 1 + leader % 5;
        let mut left: Vec<u32> = (1..=5).collect();
        for id in [leader, other] {
            member(&cluster, &["remove", &id.to_string()])?;
            let status = cluster.await_end(id, Duration::from_secs(20))?;
            ensure!(status.code() == Some(REMOVED), "n{id} ended with {status}");
            ensure!(cluster.last_words(id).contains("was removed"), "{}", cluster.last_words(id));
            left.retain(|member| *member as usize != id);
        }
        await_voters(&cluster, &left)?;
        load.await_progress(50, PATIENCE);
        // A client that knows one member finds the others.
        let known = cluster.address(left[0] as usize).to_owned();
        let output = Command::new(TERCET).args(["status", "--node", &known]).output()?;
        let said = String::from_utf8_lossy(&output.stdout);
        ensure!(left.iter().all(|id| said.contains(&format!("\nn{id} "))), "{said}");

        // A machine is lost for good. A new one, elsewhere, takes its place by one command.
        let dead = left[0] as usize;
        cluster.kill(dead)?;
        cluster.wipe(dead)?;
        cluster.move_away(dead)?;
        load.await_progress(20, PATIENCE);
        let address = cluster.peer_address(dead);
        member(&cluster, &["replace", &dead.to_string(), "--peer", &address, "--yes"])?;
        cluster.start(dead)?;
        await_voters(&cluster, &left)?;
        let nodes = cluster.addresses().join(",");
        let entries =
            Command::new(TERCET).args(["members", "--toml", "--node", &nodes]).output()?.stdout;
        let entries = String::from_utf8(entries)?;
        ensure!(entries.matches("[[cluster.node]]").count() == 3, "{entries}");
        ensure!(entries.contains(&format!("id = {dead}\npeer = \"{address}\"\n")), "{entries}");

        // The removed machines come back with empty directories, so that all five can be compared.
        for id in [leader, other] {
            cluster.wipe(id)?;
            add(&mut cluster, id)?;
        }
        await_voters(&cluster, &[1, 2, 3, 4, 5])?;
        load.await_progress(20, PATIENCE);
        cluster.check_history(&load.finish()).context("nothing acknowledged is lost")
    };
    body().expect("members change under load");
}

/// Asks for a change of `id`, and kills one of `victims` at a random moment of it. Then it asks again
/// until the change is made, as an operator would.
fn change_and_kill(
    cluster: &mut Cluster,
    run: &mut Run,
    (change, id): (Change, usize),
    victims: &[u32],
) -> anyhow::Result<()> {
    let request = ChangeMemberRequest {
        change: change.into(),
        id: u32::try_from(id)?,
        peer_address: cluster.peer_address(id),
        even_if_alive: true,
        ..ChangeMemberRequest::default()
    };
    let (client, first) = (cluster.client().clone(), request.clone());
    let asked = cluster.spawn(async move { client.change_member(first).await });
    std::thread::sleep(run.random.millis(0, 40));
    let victim = victims[run.random.node(victims.len()) - 1] as usize;
    cluster.kill(victim)?;
    std::thread::sleep(run.random.millis(0, 100));
    cluster.start(victim)?;
    let mut answer = cluster.run(asked)?;
    let deadline = Instant::now() + PATIENCE;
    // NOT_A_MEMBER answers the repetition of a removal whose first answer was lost.
    while let Err(error) = answer
        && error.reason != Reason::NotAMember
    {
        ensure!(Instant::now() < deadline, "{change:?} of n{id}: {error}");
        std::thread::sleep(Duration::from_millis(50));
        answer = cluster.run(cluster.client().change_member(request.clone()));
    }
    Ok(())
}

/// Five nodes become three, one of these is replaced, and they become five again.
#[test]
#[ignore = "run by cargo xtask test"]
fn change_members_and_kill() {
    let options = Options { nodes: 5, ..Options::three("") };
    on_cluster("change_members_and_kill", 1, &std::env::temp_dir(), options, |cluster, run| {
        cluster.start_all()?;
        let load = Load::start(cluster.addresses(), CLIENTS, run.seed);
        let mut voters: Vec<u32> = (1..=5).collect();
        while run.again() {
            load.await_progress(20, PATIENCE);
            let mut gone = Vec::new();
            for _ in 0..2 {
                let id = voters.remove(run.random.node(voters.len()) - 1);
                change_and_kill(cluster, run, (Change::Remove, id as usize), &voters)?;
                let status = cluster.await_end(id as usize, PATIENCE)?;
                ensure!(status.code() == Some(REMOVED), "n{id} ended with {status}");
                await_voters(cluster, &voters)?;
                gone.push(id);
            }
            let dead = voters[run.random.node(voters.len()) - 1] as usize;
            cluster.kill(dead)?;
            cluster.wipe(dead)?;
            cluster.move_away(dead)?;
            cluster.start(dead)?;
            change_and_kill(cluster, run, (Change::Replace, dead), &voters)?;
            await_voters(cluster, &voters)?;
            for id in gone {
                voters.push(id);
                voters.sort_unstable();
                cluster.wipe(id as usize)?;
                cluster.start(id as usize)?;
                change_and_kill(cluster, run, (Change::Add, id as usize), &voters)?;
                await_voters(cluster, &voters)?;
            }
        }
        load.await_progress(20, PATIENCE);
        cluster.check_history(&load.finish())
    });
}
