//! Nothing that is still needed is deleted as a side effect: no offset, live key or unfinished job.
