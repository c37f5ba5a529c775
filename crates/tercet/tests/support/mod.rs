//! What the tests share.

pub(crate) mod dirs;
pub(crate) mod mock_kafka;
pub(crate) mod operator;
pub(crate) mod program;
