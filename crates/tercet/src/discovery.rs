//! Finds the cluster of a command: the addresses of its nodes, and the token or certificate for
//! them. They come from `--node`, from the environment, or from a configuration file.

use std::path::{Path, PathBuf};

use tercet_client::{Access, Pki, parse_url};
use tercet_server::Right;

use crate::args::Nodes;
use crate::config::{parse_address, parse_node, secrets_of};
use crate::output::Failure;

/// The variable with the client addresses of the nodes.
pub(crate) const NODES: &str = "TERCET_NODES";
/// The client addresses of `tercet dev`.
pub(crate) const DEFAULT_NODES: &str = "127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103";
/// The variable with a [URL](parse_url). There is no option for it, because others on the same machine
/// could read its token.
const URL: &str = "TERCET_URL";
/// The variable that names a file with the same. Unlike a variable, a file can be renewed.
const URL_FILE: &str = "TERCET_URL_FILE";
const URL_FILE_BYTES_MAX: u64 = 64 << 10;

/// The addresses of the nodes, and the access to them.
type Cluster = (Vec<String>, Option<Access>);

impl Nodes {
    /// Returns the addresses of the nodes, and the access to them if the environment has one.
    ///
    /// # Errors
    /// Says what is wrong with the environment.
    pub(crate) fn resolve(&self) -> Result<(Vec<String>, Option<Access>), Failure> {
        let url = cluster_url().map_err(|why| Failure::new(2, why))?;
        let (known, access) = url.unzip();
        let access = match access.flatten() {
            Some(access) => Some(access),
            None => certificate().map_err(|why| Failure::new(2, why))?,
        };
        let default = || DEFAULT_NODES.split(',').map(str::to_owned).collect();
        let given = Some(self.nodes.clone()).filter(|nodes| !nodes.is_empty());
        Ok((given.or(known).unwrap_or_else(default), access))
    }

    /// Does the same as [`Self::resolve`], unless there is a configuration file. Its secret then gives
    /// this `part` of the program these rights.
    pub(crate) fn resolve_with(
        &self,
        config: Option<&Path>,
        part: &'static str,
        may: &[Right],
    ) -> Result<(Vec<String>, Option<Access>), Failure> {
        let Some(config) = config else { return self.resolve() };
        let (secrets, known) = secrets_of(config)?;
        let addresses = if self.nodes.is_empty() { known } else { self.nodes.clone() };
        Ok((addresses, Some(secrets[0].access(part, may))))
    }
}

/// Resolves the address of a node: `host:port`, or the name of a node whose address is known.
pub(crate) fn resolve_address(text: &str) -> Result<String, String> {
    if text.contains(':') {
        return parse_address(text.trim());
    }
    if text.trim().is_empty() {
        return Err("an address is missing: is there a comma too many?".to_owned());
    }
    let known = match (tercet_text::variable(NODES)?, cluster_url()?) {
        (Some(known), _) => known,
        (None, Some((addresses, _))) => addresses.join(","),
        (None, None) => DEFAULT_NODES.to_owned(),
    };
    let address = parse_node(text).ok().and_then(|id| known.split(',').nth(id as usize - 1));
    let address = address.filter(|address| address.contains(':'));
    address.map(|address| address.trim().to_owned()).ok_or_else(|| {
        format!("an address is host:port, such as 127.0.0.1:7101; {NODES} has no {text}")
    })
}

/// Returns the addresses and the access in `TERCET_URL`, or else in the file that `TERCET_URL_FILE` names.
fn cluster_url() -> Result<Option<Cluster>, String> {
    let (url, place) = match (tercet_text::variable(URL)?, tercet_text::variable(URL_FILE)?) {
        (Some(url), _) => (url, URL.to_owned()),
        (None, Some(file)) => (tercet_text::read_file(Path::new(&file), URL_FILE_BYTES_MAX)?, file),
        (None, None) => return Ok(None),
    };
    parse_url(&url).map(Some).map_err(|why| format!("{place}: {why}"))
}

/// Returns the access to a cluster with its own PKI, if the environment names the files for it.
fn certificate() -> Result<Option<Access>, String> {
    let path = |name| std::env::var_os(name).filter(|path| !path.is_empty()).map(PathBuf::from);
    match ["TERCET_CERT", "TERCET_KEY", "TERCET_CA"].map(path) {
        [None, None, None] => Ok(None),
        [Some(cert), Some(key), Some(ca)] => {
            Ok(Some(Access::Certificate(Pki::load(&cert, &key, Some(&ca))?)))
        }
        _ => {
            Err("a client with a certificate needs TERCET_CERT, TERCET_KEY and TERCET_CA"
                .to_owned())
        }
    }
}
