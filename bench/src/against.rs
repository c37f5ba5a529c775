//! Compares the failover and the latency of two programs, in turns.

use std::path::Path;
use std::time::Instant;

use crate::output::{Runs, Table, ratio};
use crate::pulse::{client_of, from};
use crate::{cluster, started};

/// The number of leaders that each program loses.
const KILLS: usize = 60;
/// The number of submits before each kill.
const SUBMITS: usize = 50;

pub(crate) fn against(program: &Path, other: &Path) -> anyhow::Result<()> {
    let mut clusters = [cluster(program, 3)?, cluster(other, 3)?];
    let (mut latencies, mut failovers): ([Runs; 2], [Runs; 2]) = Default::default();
    let value = bytes::Bytes::from(vec![b'x'; 256]);
    for _ in 0..KILLS {
        for (at, cluster) in clusters.iter_mut().enumerate() {
            started(cluster)?;
            cluster.await_healed()?;
            let leader = cluster.await_leader()?;
            let client = client_of(cluster, &from(cluster, leader))?;
            let submit = |cluster: &tercet_testkit::Cluster, begun: Instant| {
                cluster.run(client.submit([value.clone()]))?;
                anyhow::Ok(begun.elapsed().as_secs_f64() * 1e3)
            };
            for _ in 0..SUBMITS {
                latencies[at].add(submit(cluster, Instant::now())?);
            }
            let begun = Instant::now();
            cluster.kill(leader)?;
            failovers[at].add(submit(cluster, begun)?);
        }
    }
    let mut table =
        Table::new("medians in ms", &["figure", "this", "the other", "this to the other"]);
    for (what, [this, other]) in
        [("latency of one client", latencies), ("failover after kill -9", failovers)]
    {
        table.row([what.into(), this.cell(), other.cell(), ratio(this.median(), other.median())]);
    }
    table.print();
    Ok(())
}
