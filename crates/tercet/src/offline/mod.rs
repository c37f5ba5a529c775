//! The commands that work on the files of a stopped node, or of a backup.

pub(crate) mod inspect;
pub(crate) mod inspect_backup;
pub(crate) mod recover;
pub(crate) mod stored_streams;
