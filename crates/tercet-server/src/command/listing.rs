//! The filter and the order of a list of topics, groups or queues.

/// The order of a list. Figures come greatest first, and equal ones by name.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) enum ListOrder {
    #[default]
    Name,
    Bytes,
    /// The records that a topic holds, that a group has not read, or that wait in a queue.
    Records,
    /// The age of a group's lag, or of a queue's oldest job.
    Age,
    /// The dead jobs of a queue.
    Dead,
}

/// Which rows a list has, and in which order.
#[derive(Clone, Default, Debug)]
pub(crate) struct Listing {
    /// A part of each name, in lower case.
    part: String,
    pub(crate) order: ListOrder,
    /// The number of rows to leave out at the beginning.
    pub(crate) skip: usize,
}

impl Listing {
    pub(crate) fn new(part: &str, order: ListOrder, skip: usize) -> Self {
        Self { part: part.to_lowercase(), order, skip }
    }

    /// Returns whether a name passes the filter, in any case.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.part.is_empty() || name.to_lowercase().contains(&self.part)
    }
}
