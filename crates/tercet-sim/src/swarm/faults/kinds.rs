//! The kinds of faults, with their names.

/// A kind of fault.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[allow(missing_docs, reason = "Fault::about says what each is")]
pub enum Fault {
    Loss,
    Duplicate,
    Replay,
    Delay,
    Reorder,
    Clog,
    Cut,
    OneWay,
    Isolate,
    Split,
    Ring,
    Bridge,
    SlowLink,
    Reset,
    Damage,
    Crash,
    CrashLeader,
    CrashInWrite,
    CrashAll,
    Storm,
    Pause,
    Transfer,
    Campaign,
    SyncError,
    Full,
    ReadOnly,
    Stall,
    SlowDisk,
    Wipe,
    Shorten,
    Lengthen,
    Unlink,
    Rename,
    BitFlip,
    Zeroed,
    ReadError,
    LostWrite,
    Misdirected,
    EditValues,
    Jump,
    Freeze,
    Rate,
    Recover,
    Trim,
    Add,
    Remove,
    Replace,
    Move,
    UnlinkIndex,
    CorruptIndex,
    Undecodable,
    LyingSync,
    OldCopy,
    OldLog,
}

impl Fault {
    /// The faults that a cluster must tolerate.
    pub const USUAL: &[Self] = &[
        Self::Loss,
        Self::Duplicate,
        Self::Replay,
        Self::Delay,
        Self::Reorder,
        Self::Clog,
        Self::Cut,
        Self::OneWay,
        Self::Isolate,
        Self::Split,
        Self::Ring,
        Self::Bridge,
        Self::SlowLink,
        Self::Reset,
        Self::Damage,
        Self::Crash,
        Self::CrashLeader,
        Self::CrashInWrite,
        Self::CrashAll,
        Self::Storm,
        Self::Pause,
        Self::Transfer,
        Self::Campaign,
        Self::SyncError,
        Self::Full,
        Self::ReadOnly,
        Self::Stall,
        Self::SlowDisk,
        Self::Wipe,
        Self::Shorten,
        Self::Lengthen,
        Self::Unlink,
        Self::Rename,
        Self::BitFlip,
        Self::Zeroed,
        Self::ReadError,
        Self::LostWrite,
        Self::Misdirected,
        Self::EditValues,
        Self::Jump,
        Self::Freeze,
        Self::Rate,
        Self::Recover,
        Self::Trim,
    ];
    /// The changes of the members. A cluster must tolerate them, too. Only some runs have them.
    pub const MEMBERS: &[Self] = &[Self::Add, Self::Remove, Self::Replace, Self::Move];
    /// The faults that only runs with streams have.
    pub const STREAMS: &[Self] = &[Self::UnlinkIndex, Self::CorruptIndex, Self::Undecodable];
    /// The faults that break an assumption of the design, such as that a synced write is durable.
    /// The checks must notice when they cost data.
    pub const BREAKING: &[Self] = &[Self::LyingSync, Self::OldCopy, Self::OldLog];

    /// Returns all kinds.
    pub fn all() -> impl Iterator<Item = Self> {
        Self::USUAL.iter().chain(Self::MEMBERS).chain(Self::STREAMS).chain(Self::BREAKING).copied()
    }

    /// Returns the name of the fault, as `--faults` takes it.
    pub const fn name(self) -> &'static str {
        self.words().0
    }

    /// Returns a short description of the fault.
    pub const fn about(self) -> &'static str {
        self.words().1
    }

    const fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::Loss => ("loss", "up to 30 % of the messages between some nodes are lost"),
            Self::Duplicate => ("duplicate", "up to 50 % of the messages come twice"),
            Self::Replay => {
                ("replay", "messages come again minutes later, also from and to lost disks")
            }
            Self::Delay => ("delay", "up to 100 ms in the mean, with tails of up to 5 s"),
            Self::Reorder => ("reorder", "messages overtake each other"),
            Self::Clog => ("clog", "messages to a node wait, then all come at once"),
            Self::Cut => ("cut", "two nodes do not hear each other"),
            Self::OneWay => ("one-way", "one node does not hear another"),
            Self::Isolate => ("isolate", "a node, the leader more often, is cut off"),
            Self::Split => ("split", "the cluster falls into two parts"),
            Self::Ring => ("ring", "each node hears only its two neighbours"),
            Self::Bridge => ("bridge", "two parts hear each other only through one node"),
            Self::SlowLink => ("slow-link", "one link is slow"),
            Self::Reset => ("reset", "a connection breaks, with what is on it"),
            Self::Damage => {
                ("damage", "up to 10 % of the frames between some nodes come with a damaged byte")
            }
            Self::Crash => {
                ("crash", "a node crashes; what was not synced survives, or not, page by page")
            }
            Self::CrashLeader => ("crash-leader", "the leader crashes"),
            Self::CrashInWrite => ("crash-in-write", "a machine dies between two writes or syncs"),
            Self::CrashAll => ("crash-all", "all nodes crash at once"),
            Self::Storm => ("storm", "a node is restarted again and again"),
            Self::Pause => ("pause", "a process is paused for up to a minute"),
            Self::Transfer => {
                ("transfer", "leadership is handed over, and a node may crash meanwhile")
            }
            Self::Campaign => ("campaign", "a node campaigns, whoever leads"),
            Self::SyncError => ("sync-error", "a sync fails"),
            Self::Full => ("full", "a disk is full"),
            Self::ReadOnly => ("read-only", "a disk takes no writes any more"),
            Self::Stall => ("stall", "a disk stalls for up to a minute"),
            Self::SlowDisk => ("slow-disk", "a disk takes up to 200 ms for a sync"),
            Self::Wipe => ("wipe", "the log, the identity or all of a directory is gone"),
            Self::Shorten => ("shorten", "a file of the log is cut short"),
            Self::Lengthen => ("lengthen", "a file of the log grows by itself"),
            Self::Unlink => ("unlink", "a file of the log is unlinked, perhaps while it is open"),
            Self::Rename => ("rename", "a file of the log gets another name"),
            Self::BitFlip => ("bit-flip", "a bit of a log flips on the disk"),
            Self::Zeroed => ("zeroed", "a block of a log is zeros"),
            Self::ReadError => ("read-error", "a block of a log cannot be read"),
            Self::LostWrite => {
                ("lost-write", "a disk confirms a write to a log and does not do it")
            }
            Self::Misdirected => ("misdirected", "a disk does a write to a log in another place"),
            Self::EditValues => ("edit-values", "values.log is deleted, cut or written to"),
            Self::Jump => ("jump", "the time of day jumps by up to two days"),
            Self::Freeze => ("freeze", "a clock stops"),
            Self::Rate => ("rate", "a clock runs at half to double speed"),
            Self::Recover => {
                ("recover", "somebody recovers the directory of a node that is down, by mistake")
            }
            Self::Trim => ("trim", "a client trims the log"),
            Self::Add => ("add", "an operator adds a voter or a learner"),
            Self::Remove => ("remove", "an operator removes a member, which may be down or lead"),
            Self::Replace => ("replace", "a new machine replaces one that is dead, or alive"),
            Self::Move => ("move", "a machine gets another address"),
            Self::UnlinkIndex => {
                ("unlink-index", "one file in streams/ is deleted, or all of them")
            }
            Self::CorruptIndex => {
                ("corrupt-index", "a file in streams/ is corrupt, unreadable or cut short")
            }
            Self::Undecodable => {
                ("undecodable", "the leader sends entries that no node can decode")
            }
            Self::LyingSync => {
                ("lying-sync", "a disk forgets in a power cut what it had said to be synced")
            }
            Self::OldCopy => ("old-copy", "a directory is replaced by an old copy of itself"),
            Self::OldLog => ("old-log", "a log alone is replaced by an old copy of itself"),
        }
    }

    /// Returns the kind with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::all().find(|fault| fault.name() == name)
    }

    /// Returns how often the fault occurs, relative to the other kinds.
    #[allow(clippy::wildcard_enum_match_arm, reason = "a new kind comes as often as most")]
    pub(crate) const fn weight(self) -> u64 {
        match self {
            Self::CrashAll | Self::Stall | Self::ReadOnly | Self::Storm | Self::Freeze => 1,
            Self::Crash | Self::CrashLeader | Self::Wipe | Self::Isolate | Self::Pause => 4,
            Self::Add | Self::Remove | Self::UnlinkIndex | Self::CorruptIndex => 6,
            _ => 2,
        }
    }
}
