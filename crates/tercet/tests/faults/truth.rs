//! A success is true: what a command or a metric reports is what the cluster has.
