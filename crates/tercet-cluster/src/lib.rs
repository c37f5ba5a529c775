//! Node processes, and the code that runs them for `tercet dev`, the lab on real nodes, tests and
//! measurements.
//!
//! [`Processes`] starts, pauses, kills and stops the nodes of a cluster on this machine.
//! [`RealBackend`] lets scripts of the lab run on real nodes. It controls their processes through
//! [`NodeProcesses`]: on this machine, or through an agent on each of several machines.

mod agent;
mod hosts;
mod lab_nodes;
mod ports;
mod processes;
mod real;
mod token;

pub use agent::{AgentError, AgentOptions, serve_agent};
pub use hosts::{Agents, Host, HostProcesses};
pub use lab_nodes::{ForeignNodes, LabNodes, NodeProcesses};
pub use ports::{free_ports, reserve_port};
pub use processes::{Plan, Processes, StartOptions, end_all};
pub use real::{RealBackend, RealOptions, RealSetup, member_request};
pub use token::lab_token;
