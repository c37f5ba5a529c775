//! Measures a steady load on disks that have little room beyond the live bytes. Most of the load
//! expires, and the rest is kept for ever, so the cleaner must copy that in each round.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tercet_client::{Client, v1};
use tercet_testkit::{Cluster, Options};

use crate::load::drive;
use crate::output::{Table, note, ratio};
use crate::small_disk::SmallDisk;
use crate::{REPEAT, mib, per_second};

const DISK_BYTES: u64 = 1200 << 20;
/// The limit of the stream that expires. The disk has 1.5 times the live bytes at the end.
const EXPIRING_BYTES: u64 = 630 << 20;
/// The log is written about three times over.
const WRITTEN_BYTES: u64 = 2800 << 20;
const BYTES_PER_SECOND: u64 = 30 << 20;
/// A turn appends 19 values that expire, and then one that is kept.
const TURN_VALUES: usize = 20;
static VALUE: [u8; 20_000] = [b'x'; 20_000];
const TURN_BYTES: u64 = (TURN_VALUES * VALUE.len()) as u64;

/// What the writers have seen.
#[derive(Default)]
struct Seen {
    refusals: usize,
    longest: Duration,
}

pub(crate) fn steady(program: &Path) -> anyhow::Result<()> {
    // With the default, the reserves alone would take a third of so small a disk.
    let arguments = ["--segment", "8MiB"].map(str::to_owned).into();
    let mut cluster = Cluster::new(program, Options { arguments, ..Options::three(REPEAT) })?;
    let disks = (1..=3).map(|id| SmallDisk::at(&cluster.data(id), DISK_BYTES));
    let disks = disks.collect::<anyhow::Result<Vec<_>>>()?;
    let free_bytes = disks[0].free_bytes()?;
    crate::started(&mut cluster)?;
    let limit = v1::Retention { bytes: Some(EXPIRING_BYTES), ..Default::default() };
    cluster.run(cluster.client().stream("expiring").create(limit))?;

    note("writing 2.7 GiB at 30 MiB/s");
    let seen = Arc::<Mutex<Seen>>::default();
    let begun = Instant::now();
    let of_writers = Arc::clone(&seen);
    let turn = move |client, number| write_turn(client, number, begun, Arc::clone(&of_writers));
    drive(&cluster, (4, WRITTEN_BYTES / TURN_BYTES, Duration::MAX), turn)?;
    let rate = per_second(mib(WRITTEN_BYTES), begun.elapsed());

    let size = |name| anyhow::Ok(cluster.run(cluster.client().stream(name).info())?.bytes);
    let live_bytes = size("expiring")? + size("kept")?;
    let copied = cluster.metric(cluster.await_leader()?, "tercet_relocated_bytes_total")?;
    let Seen { refusals, longest } = *seen.lock().expect("no writer has panicked");
    let columns =
        &["disk to live bytes", "refusals", "MiB/s", "longest append", "copied for each new byte"];
    let mut table = Table::new("95 % of a steady load expire", columns);
    table.row([
        ratio(mib(free_bytes), mib(live_bytes)),
        refusals.into(),
        format!("{rate:.1}").into(),
        format!("{longest:.0?}").into(),
        ratio(copied / 1_048_576.0, mib(WRITTEN_BYTES)),
    ]);
    table.print();
    Ok(())
}

/// Makes the appends of a turn when it is due.
async fn write_turn(
    client: Client,
    number: u64,
    begun: Instant,
    seen: Arc<Mutex<Seen>>,
) -> anyhow::Result<()> {
    let due = begun + Duration::from_micros(number * TURN_BYTES * 1_000_000 / BYTES_PER_SECOND);
    tokio::time::sleep_until(due.into()).await;
    for (stream, count) in [("expiring", TURN_VALUES - 1), ("kept", 1)] {
        let sent = Instant::now();
        let appended = client.stream(stream).append(vec![Bytes::from_static(&VALUE); count]).await;
        let mut seen = seen.lock().expect("no writer has panicked");
        seen.refusals += usize::from(appended.is_err());
        seen.longest = seen.longest.max(sent.elapsed());
    }
    Ok(())
}
