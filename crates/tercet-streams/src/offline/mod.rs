//! The streams of a log on which no node runs. `tercet inspect` and a backup *replay* its entries, and
//! `tercet recover` *salvages* what is left of it.

mod effects;
mod replay;
mod salvage;
mod undecided;

pub use self::effects::{EntryEffects, swept_groups};
pub use self::replay::{CatalogReplay, batches_of, copied_values};
pub use self::salvage::{StreamLoss, salvage};
