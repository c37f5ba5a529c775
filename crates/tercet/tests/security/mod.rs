//! Secrets, certificates, tokens and their rights.

mod neighbours;
mod open_ports;
mod permissions;
mod pki;
mod revoked;
mod rotation;
pub(crate) mod secrets;
mod streams_rights;
