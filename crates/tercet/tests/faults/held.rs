//! Retention waits for unfinished jobs, and holds back the writers of a topic that outgrows its limit.
