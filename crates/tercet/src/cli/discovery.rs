//! Finds the cluster of a command: the addresses of its nodes, and the token or certificate for
//! them. They come from `--node`, from the environment, or from a configuration file.

use std::path::{Path, PathBuf};

use tercet_client::{Access, Pki, parse_url};
use tercet_server::config::is_local;

use super::nodes::Nodes;
use crate::config::{ClusterFile, parse_address, parse_node};
use crate::output::Failure;

/// The variable with the client addresses of the nodes.
pub(crate) const NODES: &str = "TERCET_NODES";
/// The client addresses of `tercet dev`.
pub(crate) const DEFAULT_NODES: &str = "127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103";
/// The variable with the secret of a lab on a network.
pub(crate) const LAB_TOKEN: &str = "TERCET_LAB_TOKEN";
/// The variable with a [URL](parse_url). There is no option for it, because others on the same machine
/// could read its token.
const URL: &str = "TERCET_URL";
/// The variable that names a file with the same. Unlike a variable, a file can be renewed.
const URL_FILE: &str = "TERCET_URL_FILE";
const URL_FILE_BYTES_MAX: u64 = 64 << 10;

/// The addresses of the nodes, and the access to them.
type Cluster = (Vec<String>, Option<Access>);

impl Nodes {
    /// Returns the addresses of the nodes, and the access to them if `--config` or the environment has one.
    ///
    /// # Errors
    /// Says what is wrong with the file or the environment.
    pub(crate) fn resolve(&self) -> Result<Cluster, Failure> {
        self.resolve_as("operator")
    }

    /// Does the same as [`Self::resolve`]. With a file, audit events name this `part` of the program.
    pub(crate) fn resolve_as(&self, part: &'static str) -> Result<Cluster, Failure> {
        let file = self.config.as_deref().map(ClusterFile::read).transpose()?;
        self.find(file.as_ref(), part).map_err(|why| Failure::new(2, why))
    }

    fn find(&self, file: Option<&ClusterFile>, part: &'static str) -> Result<Cluster, String> {
        let (known, token) = match file {
            Some(file) => (Some(file.client_addresses()), file.token_access(part)),
            None => cluster_url()?.map_or((None, None), |(known, token)| (Some(known), token)),
        };
        let addresses = if self.nodes.is_empty() {
            known.unwrap_or_else(|| DEFAULT_NODES.split(',').map(str::to_owned).collect())
        } else {
            self.nodes.iter().map(|place| address_of(place, file)).collect::<Result<_, _>>()?
        };
        if addresses.is_empty() {
            return Err("the file names no client address: say where a node is with --node".into());
        }
        let mut access = token;
        if access.is_none() {
            access = certificate()?;
        }
        if let (None, Some(file)) = (&access, file) {
            access = file.certificate_access()?;
        }
        // The nodes of a lab on a network ask for its secret.
        if access.is_none() && !addresses.iter().all(|address| is_local(address)) {
            access = tercet_text::variable(LAB_TOKEN)?.map(Access::Lab);
        }
        Ok((addresses, access))
    }
}

/// Parses a value of `--node`: `host:port`, or the name of a node, such as `n2`.
pub(crate) fn parse_place(text: &str) -> Result<String, String> {
    if text.contains(':') {
        return parse_address(text.trim());
    }
    if text.trim().is_empty() {
        return Err("an address is missing: is there a comma too many?".to_owned());
    }
    match parse_node(text) {
        Ok(_) => Ok(text.to_owned()),
        Err(_) => Err("an address is host:port, such as 127.0.0.1:7101".to_owned()),
    }
}

/// Returns the address for a value of `--node`.
fn address_of(place: &str, file: Option<&ClusterFile>) -> Result<String, String> {
    let Ok(id) = parse_node(place) else { return Ok(place.to_owned()) };
    if let Some(file) = file {
        let missing = || format!("--node: the file has no client address of {place}");
        return file.client_address_of(id).ok_or_else(missing);
    }
    let known = match (tercet_text::variable(NODES)?, cluster_url()?) {
        (Some(known), _) => known,
        (None, Some((addresses, _))) => addresses.join(","),
        (None, None) => DEFAULT_NODES.to_owned(),
    };
    let address = known.split(',').nth(id as usize - 1).filter(|address| address.contains(':'));
    address.map(|address| address.trim().to_owned()).ok_or_else(|| {
        format!("--node: an address is host:port, such as 127.0.0.1:7101; {NODES} has no {place}")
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
