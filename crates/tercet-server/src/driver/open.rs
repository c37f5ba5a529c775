//! The start and the end of a driver: it opens the data directory, starts the links and the worker
//! threads, runs the loop, and tells its caller why that has ended.
//!
//! `desk` has what outlives a driver, such as the channels of clients: a node that has lost its
//! state gets a new driver in the same process.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use tercet_raft::NodeId;
use tercet_replica::{
    Fatal, Identity, Migration, NoticeKind, PendingJob, PendingRead, Replica, ReplicaConfig,
};
use tercet_wal::{FileDisk, RealFile, WalOptions};
use tokio::net::TcpListener;

use super::catalog::CatalogWaiters;
use super::reads::{DECODERS, READERS, ReadJob};
use super::stopwatch::Stopwatch;
use super::syncer::Syncer;
use super::worker::Worker;
use super::{Driver, DriverChannels, DriverEnd, DriverError, clock, diagnosis, rooms, stalls};
use crate::config::ServerConfig;
use crate::peer::hello::Local;
use crate::peer::link::Links;

/// How long an empty node listens for a running cluster before it forms one. A peer dials again
/// after 250 ms.
const LISTENS_ON_LOOPBACK: Duration = Duration::from_millis(400);
/// The same on a network, where an attempt may first take 1,250 ms to fail.
const LISTENS_ON_NETWORK: Duration = Duration::from_secs(2);

/// Runs a node until it is stopped or loses its state. Must run inside a `LocalSet`.
///
/// If the node lost its state before, `lost` says why. The node then starts quarantined, with a new
/// incarnation. `on_open` is called when the data directory is open and known to be this node's.
pub(crate) async fn run(
    config: &ServerConfig,
    desk: &mut DriverChannels,
    listener: Rc<TcpListener>,
    lost: Option<String>,
    random: &mut dyn FnMut() -> u128,
    on_open: impl FnOnce(),
) -> Result<DriverEnd, DriverError> {
    let data = || config.data.display().to_string();
    let disk = FileDisk::open(config.data.clone())
        .map_err(|source| DriverError::Disk { data: data(), source })?;
    log_state_of_directory(config, &disk);
    let had_values = config.data.join("values.log").exists();

    let now = clock(desk.started);
    let mut of_replica = replica_config(config);
    of_replica.cluster_id = desk.options.cluster_id;
    of_replica.forms_unasked = desk.options.forms_unasked(config);
    of_replica.group_retention = desk.options.kafka.offsets_retention;
    let replica = Replica::open(disk.clone(), of_replica, lost, random, now)
        .map_err(|source| DriverError::Open { data: data(), source })?;
    if let Some(revoked) = replica.revoked() {
        desk.guard.note_revoked(revoked);
    }
    on_open();

    let local = Rc::new(describe_for_peers(config, desk, &replica));
    let failed = |error: io::Error| DriverError::Failed { data: data(), what: error.to_string() };
    let (links, mailbox) = Links::start(&local, listener).map_err(failed)?;
    let mut driver = Driver::start(config, desk, disk, replica, links, local).map_err(failed)?;
    driver.report_opening(had_values);

    match driver.serve(mailbox).await {
        Ok(()) => {
            driver.desk.lab.on_stop(driver.term());
            Ok(DriverEnd::Stopped)
        }
        Err(fatal) => end_of(fatal, data()),
    }
}

/// Logs what an operator should know before the replica is opened.
fn log_state_of_directory(config: &ServerConfig, disk: &FileDisk) {
    if disk.is_writable_by_others().unwrap_or(false) {
        tracing::warn!(
            "{0}: other users may write to this directory, and so change what this node holds: \
             chmod go-w {0}",
            config.data.display()
        );
    }
    if Identity::load_from(&config.data).is_ok_and(|found| found.migration != Migration::Done) {
        tracing::info!(
            "{}: migrating this directory of release 0.1.0: its log is written anew",
            config.data.display()
        );
    }
}

/// Returns what this node states in its handshakes.
fn describe_for_peers(
    config: &ServerConfig,
    desk: &DriverChannels,
    replica: &Replica<FileDisk>,
) -> Local {
    let node = NodeId::new(config.node).expect("the config was checked");
    Local {
        node,
        cluster_name: config.cluster_name.clone(),
        members: config
            .members
            .iter()
            .map(|(slot, address)| (NodeId::new(*slot).expect("checked"), address.clone()))
            .collect(),
        incarnation: replica.identity().incarnation,
        introduction: RefCell::new(replica.introduction()),
        has_cluster_id: desk.options.cluster_id.is_some(),
        version: Cell::new(replica.versions().cluster),
        client_address: config.client_address(),
        kafka: desk.options.kafka_addresses(config),
        profile: replica.config().profile,
        guard: desk.guard.clone(),
    }
}

/// Sorts the reasons for which a replica stops. `data` names the directory.
fn end_of(fatal: Fatal, data: String) -> Result<DriverEnd, DriverError> {
    match fatal {
        Fatal::StateLost(why) => Ok(DriverEnd::StateLost(why)),
        Fatal::Removed(why) => Ok(DriverEnd::Removed(why)),
        Fatal::Fenced(_) => Ok(DriverEnd::Fenced),
        Fatal::Unsupported(what) => Err(DriverError::Open { data, source: what.into() }),
        what @ Fatal::Inconsistent(_) => Err(DriverError::Inconsistent { data, what }),
        Fatal::Disk(what) => Err(DriverError::Failed { data, what }),
    }
}

impl<'a> Driver<'a> {
    /// Starts the worker threads. Fails if the system cannot start one.
    fn start(
        config: &'a ServerConfig,
        desk: &'a mut DriverChannels,
        mut disk: FileDisk,
        replica: Replica<FileDisk>,
        links: Links,
        local: Rc<Local>,
    ) -> io::Result<Self> {
        Ok(Self {
            config,
            desk,
            syncer: Syncer::start(disk.clone())?,
            jobs: Worker::start("tercet-files", move |job: PendingJob<RealFile>| {
                job.run(&mut disk)
            })?,
            reader: Worker::start("tercet-read", PendingRead::read)?,
            record_readers: Worker::start_all("tercet-records", [ReadJob::run_all; READERS])?,
            small_reads: RefCell::default(),
            decoders: Worker::start_all("tercet-decode", [ReadJob::run_all; DECODERS])?,
            replica,
            links,
            peers: BTreeMap::new(),
            diagnosis_due: None,
            standstill: diagnosis::Standstill::No,
            stalls: stalls::Stalls::default(),
            forwarded_transfers: BTreeMap::new(),
            local,
            replies: BTreeMap::new(),
            barriers: BTreeMap::new(),
            catalog: CatalogWaiters::default(),
            cleaning: Default::default(),
            transfers: Vec::new(),
            forwarded: BTreeMap::new(),
            submits: Vec::new(),
            stopwatch: Stopwatch::new(),
            values_due: None,
            job_began: None,
            next_tag: 1,
            refusals: BTreeMap::new(),
            room_refusals: rooms::RoomRefusals::default(),
            role: None,
        })
    }

    /// Tells those who watch the node that its directory is open.
    fn report_opening(&mut self, had_values: bool) {
        self.desk.lab.on_open(self.config, &self.replica);
        if !had_values && self.replica.raft().is_some_and(|raft| raft.last().index.0 > 0) {
            self.explain_loss(NoticeKind::ValuesRepaired);
        }
        self.desk.reporter.opened();
        // The previous driver may have ended during a write, which the metrics still show.
        self.desk.metrics.end_flush();
    }
}

pub(super) fn replica_config(config: &ServerConfig) -> ReplicaConfig {
    let node = |slot: &u8| NodeId::new(*slot).expect("the config was checked");
    let members = config.members.keys().map(node).collect();
    let mut replica = ReplicaConfig::new(node(&config.node), members, config.cluster_name.clone());
    let address = |(slot, address): (&u8, &String)| (node(slot), address.clone());
    replica.addresses = config.members.iter().map(address).collect();
    replica.heartbeat_interval = config.timing.heartbeat;
    replica.election_timeout_min = config.timing.election_min;
    replica.election_timeout_max = config.timing.election_max;
    replica.seed = config.seed;
    replica.listens =
        if config.has_local_peers() { LISTENS_ON_LOOPBACK } else { LISTENS_ON_NETWORK };
    replica.request_bytes_max = config.limits.key_memory_bytes;
    #[cfg(feature = "lab")]
    if let Some(lab) = &config.lab {
        // The lab may show why a cluster should not have an even number of nodes.
        replica.forms_any_size = true;
        replica.profile = lab.profile;
        replica.rules = lab.rules;
        replica.election_timer_frozen = lab.timers_frozen;
    }
    replica.retention = config.retention;
    replica.wal = WalOptions {
        segment_bytes: config.segment_bytes,
        reserve_bytes: config.disk_reserve_bytes,
        ..WalOptions::default()
    };
    replica
}
