//! The errors of this crate. Each is a sentence with the cause and the next step.

use tercet_client::ApiError;

/// The reason why a backup was not made, read or restored.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The location or an option cannot be used.
    #[error("{0}")]
    Usage(String),
    /// The cluster did not give its entries.
    #[error(transparent)]
    Cluster(#[from] ApiError),
    /// A file of the backup is missing, cut or corrupt.
    #[error("{0}")]
    Corrupt(String),
    /// The cluster has another log than the backup.
    #[error("{0}. A backup holds one history: give this one a new directory")]
    OtherHistory(String),
    /// A disk or a bucket failed, or holds something else than it should.
    #[error("{0}")]
    Storage(String),
    /// A bucket failed in a way that may pass.
    #[error("{0}")]
    Unavailable(String),
}

/// Returns a conversion that names the place of an error.
pub(crate) fn at<E: std::fmt::Display>(place: impl std::fmt::Display) -> impl FnOnce(E) -> Error {
    move |error| Error::Storage(format!("{place}: {error}"))
}
