//! The program under test.

use std::ffi::OsStr;
use std::fmt;
use std::path::Path;
use std::sync::LazyLock;

/// The `tercet` that `TERCET_TEST_PROGRAM` names, or else the one that Cargo has built with the tests.
///
/// `cargo xtask` names the optimised program. Nodes that are not optimised need several times as
/// much processor time, and miss their deadlines on a busy machine.
#[derive(Clone, Copy)]
pub(crate) struct Program;

static LOCATION: LazyLock<String> = LazyLock::new(|| {
    let named = std::env::var("TERCET_TEST_PROGRAM");
    named.unwrap_or_else(|_| env!("CARGO_BIN_EXE_tercet").to_owned())
});

impl Program {
    pub(crate) fn as_str(self) -> &'static str {
        &LOCATION
    }

    pub(crate) fn path(self) -> &'static Path {
        Path::new(self.as_str())
    }
}

impl AsRef<OsStr> for Program {
    fn as_ref(&self) -> &OsStr {
        self.as_str().as_ref()
    }
}

impl fmt::Display for Program {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.as_str())
    }
}
