//! A configuration file as the commands of an operator read it. No node has to be on this machine.

use std::path::{Path, PathBuf};

use tercet_client::Access;
use tercet_server::{Right, Secret};

use super::file::{File, Ports};
use super::{parse, text_of};
use crate::output::Failure;

/// The port that Kafka's clients try by default.
const KAFKA_PORT: u16 = 9092;

/// The addresses and the credentials of a cluster.
#[derive(Debug)]
pub(crate) struct ClusterFile {
    path: PathBuf,
    file: File,
}

impl ClusterFile {
    /// # Errors
    /// Says what is wrong in the file.
    pub(crate) fn read(path: &Path) -> Result<Self, Failure> {
        let content = text_of(path)?;
        let (file, report) = parse(&content, Some(path))?;
        report.finish(Some(path)).map_err(|why| Failure::new(2, why))?;
        Ok(Self { path: path.to_owned(), file })
    }

    /// Returns the secrets, of which the first signs tokens.
    ///
    /// # Errors
    /// The file has none.
    pub(crate) fn secrets(&self) -> Result<&[Secret], Failure> {
        match &self.file.cluster.secret[..] {
            [] => Err(self.lack("this cluster has no secret, and so no tokens")),
            secrets => Ok(secrets),
        }
    }

    /// Returns the failure of a command for which the file lacks something.
    pub(crate) fn lack(&self, why: &str) -> Failure {
        Failure::new(2, format!("{}: {why}", self.path.display()))
    }

    /// Returns the client addresses of the members, or else that under `[node]`.
    pub(crate) fn client_addresses(&self) -> Vec<String> {
        let File { cluster, node, .. } = &self.file;
        let listed = Vec::from_iter(cluster.node.iter().filter_map(|member| member.client.clone()));
        let own = node.advertise.clone().or(node.listen.map(|listen| listen.to_string()));
        if listed.is_empty() { Vec::from_iter(own) } else { listed }
    }

    pub(crate) fn member_ids(&self) -> Vec<u32> {
        self.file.cluster.node.iter().map(|member| u32::from(*member.id.get_ref())).collect()
    }

    pub(crate) fn client_address_of(&self, id: u32) -> Option<String> {
        let mut members = self.file.cluster.node.iter();
        members.find(|member| u32::from(*member.id.get_ref()) == id)?.client.clone()
    }

    /// Returns whether the file itself opens a port for Kafka's clients. A flag of `serve` can, too.
    pub(crate) fn serves_kafka(&self) -> bool {
        self.file.node.kafka_listen.is_some() || !self.file.cluster.kafka_addresses().is_empty()
    }

    /// Returns the addresses at which Kafka's clients begin.
    pub(crate) fn kafka_addresses(&self) -> Vec<String> {
        let File { cluster, node, .. } = &self.file;
        if let Some(address) = &node.kafka_advertise {
            return vec![address.clone()];
        }
        let listed = cluster.kafka_addresses();
        if node.kafka_listen.is_none() && !listed.is_empty() {
            return listed.into_values().collect();
        }
        let port = node.kafka_listen.map_or(KAFKA_PORT, |listen| listen.port());
        let with_port = |client: &String| Some(format!("{}:{port}", client.rsplit_once(':')?.0));
        self.client_addresses().iter().filter_map(with_port).collect()
    }

    /// Returns an access with all permissions for a part of this program, if the file has a secret.
    pub(crate) fn token_access(&self, part: &'static str) -> Option<Access> {
        Some(self.file.cluster.secret.first()?.access(part, &[Right::Operate]))
    }

    /// Returns the certificate of the file's node, which has all permissions, if clients can use it.
    pub(crate) fn certificate_access(&self) -> Result<Option<Access>, String> {
        let tls = &self.file.tls;
        if tls.ports == Ports::Peer {
            return Ok(None);
        }
        Ok(tls.pki(Some(&self.path))?.map(Access::Certificate))
    }

    /// Returns the setting with a path that would not hold for an installed copy of the file, if there is one.
    pub(crate) fn own_paths(&self) -> Option<&'static str> {
        let tls = &self.file.tls;
        if self.file.node.data.is_some() {
            return Some("data under [node]");
        }
        let mut named = [&tls.cert, &tls.key, &tls.ca].into_iter().flatten();
        named.any(|path| path.is_relative()).then_some("a relative path under [tls]")
    }
}
