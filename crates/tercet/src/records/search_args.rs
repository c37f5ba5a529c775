//! The options of the commands that look for a record or a client.

use clap::builder::NonEmptyStringValueParser;
use clap::{Args as ClapArgs, ValueEnum};
use tercet_lines::Form;

use crate::cli::nodes::Nodes;

/// The form in which a key is given.
#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum KeyForm {
    Text,
    /// Two digits for each byte
    Hex,
    /// A signed big-endian number of 1, 2, 4 or 8 bytes, as Kafka's serializers write it
    Number,
}

#[derive(ClapArgs, Debug)]
pub(crate) struct Searched {
    /// Name of a topic or a stream
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(crate) topic: String,
    /// Search only this partition
    #[arg(long, value_name = "N")]
    pub(crate) partition: Option<u32>,
    /// Form in which keys are given and printed
    #[arg(long, value_name = "FORM", default_value = "text", ignore_case = true)]
    pub(crate) key_as: KeyForm,
    /// Print values in this form, after the id of a registry's schema if they have one
    #[arg(long, value_name = "FORM", ignore_case = true)]
    pub(crate) value_as: Option<Form>,
    /// Search what one node has committed; works without a leader
    #[arg(long)]
    pub(crate) local: bool,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}

#[derive(ClapArgs, Debug)]
pub(crate) struct GetArgs {
    #[command(flatten)]
    pub(crate) searched: Searched,
    /// The record key
    #[arg(allow_negative_numbers = true)]
    pub(crate) key: String,
}

#[derive(ClapArgs, Debug)]
pub(crate) struct SearchArgs {
    #[command(flatten)]
    pub(crate) searched: Searched,
    /// Text in the key, the value or a header, in any case
    #[arg(required_unless_present = "key", allow_negative_numbers = true, value_parser = NonEmptyStringValueParser::new())]
    pub(crate) text: Option<String>,
    /// Find the records with exactly this record key instead
    #[arg(long, conflicts_with = "text", allow_negative_numbers = true)]
    pub(crate) key: Option<String>,
    /// Stop after so many records [default: all]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) limit: Option<u64>,
}

#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ClientOrder {
    Written,
    Read,
}

#[derive(ClapArgs, Debug)]
pub(crate) struct ClientsArgs {
    /// List only the clients of this topic
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) topic: Option<String>,
    /// The rate by which they are sorted
    #[arg(long, default_value = "written", ignore_case = true)]
    pub(crate) sort: ClientOrder,
    /// Maximum number of rows
    #[arg(long, value_name = "N", default_value_t = 50)]
    pub(crate) limit: usize,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}
