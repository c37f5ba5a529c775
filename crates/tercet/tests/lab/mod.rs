//! The lab, its shell, and the grades of students' nodes.

mod classic;
mod lab_hosts;
mod own_node;
pub(crate) mod scenarios;
pub(crate) mod sheet;
mod shell;
