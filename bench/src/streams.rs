//! Measures what named streams cost: in throughput, in reads, in memory and on the disk.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use tercet_client::{Client, Start, v1};
use tercet_testkit::Cluster;
use tokio::task::JoinSet;

use crate::costs::started_with;
use crate::load::{Load, Settings};
use crate::output::{Runs, Table, note, paired_ratio, ratio};
use crate::{mib, per_second, resident, write_back};

/// Runs `request` with the numbers `0..count` on several tasks, or until `length` has passed. Returns how
/// many were done.
pub(crate) fn drive<F: Future<Output = anyhow::Result<()>> + Send>(
    cluster: &Cluster,
    (tasks, count, length): (u64, u64, Duration),
    request: impl Fn(Client, u64) -> F + Clone + Send + 'static,
) -> anyhow::Result<u64> {
    let (mut addresses, begun) = (cluster.addresses(), Instant::now());
    addresses.rotate_left(cluster.await_leader()? - 1);
    cluster.run(async {
        let clients =
            (0..8).map(|_| Client::new(addresses.clone())).collect::<Result<Vec<_>, _>>()?;
        let mut running = JoinSet::new();
        for (task, client) in (0..tasks).zip(clients.iter().cycle().cloned()) {
            let request = request.clone();
            running.spawn(async move {
                let mut done = 0;
                while task + done * tasks < count && begun.elapsed() < length {
                    request(client.clone(), task + done * tasks).await?;
                    done += 1;
                }
                anyhow::Ok(done)
            });
        }
        running.join_all().await.into_iter().sum()
    })
}

fn value(bytes: usize) -> Bytes {
    vec![b'x'; bytes].into()
}

/// Returns the appends per second of 64 clients that take turns on so many streams.
fn spread(cluster: &Cluster, streams: u64, length: Duration) -> anyhow::Result<f64> {
    let value = value(256);
    let append = move |client: Client, number: u64| {
        let (stream, value) =
            (client.stream(format!("stream-{}", number % streams)), value.clone());
        async move { Ok(stream.append([value]).await.map(drop)?) }
    };
    drive(cluster, (64, u64::MAX, Duration::from_secs(1)), append.clone())?;
    let begun = Instant::now();
    Ok(per_second(drive(cluster, (64, u64::MAX, length), append)? as f64, begun.elapsed()))
}

pub(crate) fn throughput(program: &Path, settings: &Settings) -> anyhow::Result<()> {
    let other = settings.against.as_deref().context("name the other program with --against")?;
    let mut rates: [Vec<f64>; 5] = Default::default();
    for run in 1..=settings.runs {
        note(&format!("run {run} of {}", settings.runs));
        // The order changes, so that no load always inherits the disk from the same other one.
        let step = run as usize % 4 + 1;
        for at in (0..5).map(|turn| (run as usize + turn * step) % 5) {
            let cluster = started_with(if at == 0 { other } else { program }, &[])?;
            write_back(&cluster)?;
            if at == 2 {
                cluster.run(cluster.client().stream("other").append(["1"]))?;
            }
            rates[at].push(match at {
                0..=2 => Load::UNARY.run(program, &cluster, settings.length())?.per_second,
                3 => spread(&cluster, 1, settings.length())?,
                _ => spread(&cluster, 1000, settings.length())?,
            });
        }
    }
    let mut table =
        Table::new("requests/s of 64 clients", &["load", "this", "compared with", "ratio"]);
    for (what, this, to) in [
        ("default, to the other program", 1, 0),
        ("default beside a named stream, to the other program", 2, 0),
        ("1,000 streams, to one", 4, 3),
    ] {
        let cell = |at: usize| {
            let mut runs = Runs::default();
            rates[at].iter().for_each(|rate| runs.add(*rate));
            runs.cell()
        };
        table.row([what.into(), cell(this), cell(to), paired_ratio(&rates[this], &rates[to])]);
    }
    table.print();
    Ok(())
}

/// Reads 2,000 records that lie evenly among 1,000 or 10,000 times as many.
pub(crate) fn sparse_read(program: &Path, settings: &Settings) -> anyhow::Result<()> {
    const RECORDS: u64 = 2000;
    let mut clusters = Vec::new();
    for requests in [10, 100] {
        note(&format!("{} records of other streams", RECORDS * requests * 100));
        let cluster = started_with(program, &[])?;
        let append = move |client: Client, number: u64| async move {
            let mut request = client
                .atomic()
                .append(&client.stream(format!("other-{}", number % 100)), vec![value(64); 100]);
            if number.is_multiple_of(requests) {
                request = request.append(&client.stream("sparse"), [value(64)]);
            }
            Ok(request.send().await.map(drop)?)
        };
        drive(&cluster, (32, RECORDS * requests, Duration::MAX), append)?;
        write_back(&cluster)?;
        clusters.push(cluster);
    }
    let mut times: [Runs; 2] = Default::default();
    for _ in 0..5 * settings.runs {
        for (cluster, times) in clusters.iter().zip(&mut times) {
            let (begun, mut count) = (Instant::now(), 0);
            cluster.run(async {
                let mut reader = cluster.client().stream("sparse").read(Start::First).await?;
                while let Some(page) = reader.next_page().await? {
                    count += page.len() as u64;
                }
                anyhow::Ok(())
            })?;
            times.add(begun.elapsed().as_secs_f64() * 1e3);
            ensure!(count == RECORDS, "{count} records were read");
        }
    }
    let mut table =
        Table::new("ms to read 2,000 records", &["0.1 % of the log", "0.01 %", "ratio"]);
    table.row([times[0].cell(), times[1].cell(), ratio(times[1].median(), times[0].median())]);
    table.print();
    Ok(())
}

/// Gives each of 30,000 streams ten records and a consumer.
pub(crate) fn many(program: &Path) -> anyhow::Result<()> {
    const STREAMS: u64 = 30_000;
    let mut cluster = started_with(program, &[])?;
    let memory = |cluster: &Cluster| {
        (1..=3).try_fold(0, |most, id| anyhow::Ok(resident(cluster.pid(id)?)?.max(most)))
    };
    let idle = memory(&cluster)?;
    drive(&cluster, (64, 10 * STREAMS, Duration::MAX), |client, number| async move {
        let stream = client.stream(format!("customer-{}", number % STREAMS));
        let position = tercet_client::Position::at("billing", 1);
        Ok(client
            .atomic()
            .append(&stream, [value(256)])
            .position(&stream, position)
            .send()
            .await
            .map(drop)?)
    })?;
    cluster.await_healed()?;
    let (filled, mut longest) = (memory(&cluster)?, Duration::ZERO);
    for id in 1..=3 {
        cluster.kill(id)?;
        let begun = Instant::now();
        cluster.start(id)?;
        let address = cluster.address(id);
        cluster.run(async {
            let stream = Client::new([address])?.stream(format!("customer-{}", STREAMS - 1));
            anyhow::Ok(stream.read(Start::First).await?.next().await?.context("a record")?)
        })?;
        longest = longest.max(begun.elapsed());
        cluster.await_healed()?;
    }
    let mut table = Table::new(
        "30,000 streams",
        &["MiB when idle", "MiB more with them", "ms from a start to a read"],
    );
    let more = filled.max(memory(&cluster)?).saturating_sub(idle);
    table.row([
        idle.to_string().into(),
        more.to_string().into(),
        longest.as_millis().to_string().into(),
    ]);
    table.print();
    Ok(())
}

/// Appends `--mib` to a busy stream that keeps an eighth of that, and a hundredth to one that keeps all.
pub(crate) fn cleaning(program: &Path, settings: &Settings) -> anyhow::Result<()> {
    let cluster = started_with(program, &["--segment=4MiB"])?;
    let limit = v1::Retention { bytes: Some((settings.mib << 20) / 8), ..v1::Retention::default() };
    cluster.run(cluster.client().stream("busy").create(limit))?;
    let append = |client: Client, number: u64| async move {
        let name = if number.is_multiple_of(100) { "quiet" } else { "busy" };
        Ok(client.stream(name).append([value(16 << 10)]).await.map(drop)?)
    };
    let (mut peak, mut live, mut reserve, begun) = (0, 0.0_f64, 0.0_f64, Instant::now());
    let metric = |name| anyhow::Ok(cluster.metric(1, name)? / f64::from(1 << 20));
    std::thread::scope(|scope| {
        let load = scope.spawn(|| drive(&cluster, (16, settings.mib * 64, Duration::MAX), append));
        while !load.is_finished() {
            let logs = cluster.statuses().into_iter().flatten().map(|status| status.log_bytes);
            peak = logs.fold(peak, u64::max);
            // A stream exceeds its limit until the next check.
            live = live.max(metric("tercet_log_live_bytes")?);
            reserve = reserve.max(metric("tercet_cleaning_reserve_bytes")?);
            std::thread::sleep(Duration::from_millis(20));
        }
        load.join().expect("the load does not panic")
    })?;
    let rate = per_second(settings.mib as f64, begun.elapsed());
    // The bound of docs/operate/retention.md, without the segment that a follower may add.
    let bound = 2.5 * live + reserve;
    let mut table =
        Table::new("cleaning", &["MiB/s appended", "live MiB", "largest log, MiB", "to its bound"]);
    let shown = |number: f64| format!("{number:.0}").into();
    table.row([shown(rate), shown(live), shown(mib(peak)), ratio(mib(peak), bound)]);
    table.print();
    Ok(())
}
