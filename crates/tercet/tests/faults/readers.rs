//! A reader skips nothing in silence, and stores only the offset of what was taken.
