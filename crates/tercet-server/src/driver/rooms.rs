//! Warns when a table of the catalog is nearly full, when it refuses a client, and when compaction lacks room.

use std::time::{Duration, Instant};

use tercet_replica::{
    Name, Obstacle, Room, StreamError, StreamRefusal, SubmitError, Table, VERSION_GROUPS,
};
use tercet_text::show_size;

use super::Driver;

/// The percentage from which a table counts as nearly full. A client's share ends later.
const WARNING_PERCENT: usize = 80;
/// The least time between two lines about refusals of one table.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// When a refusal of each table was logged last.
#[derive(Default, Debug)]
pub(super) struct RoomRefusals([Option<Instant>; 3]);

/// Says how full a table is, who fills it, and what frees it.
fn describe(Room { table, used, limit, largest }: &Room, version: u32) -> String {
    let remedy = match table {
        _ if version < VERSION_GROUPS => "tercet upgrade makes more room",
        Table::Streams => "delete those that are not needed (tercet stream delete)",
        Table::Offsets => {
            "delete those of idle consumers (tercet consumer prune --idle 7d, or a shorter time)"
        }
        Table::Producers => {
            "keep Kafka producers open instead of making new ones; idle ones go within ten minutes"
        }
    };
    let most = largest.as_ref().filter(|(_, bytes)| 2 * bytes > *used);
    let most =
        most.map_or_else(String::new, |(client, _)| format!(", most of it by the client {client}"));
    let (what, percent, limit) = (table.name(), used * 100 / limit, show_size(*limit as u64));
    format!("the catalog's room for {what} ({limit}) is {percent} % used{most}: {remedy}")
}

/// Says why a stream is not compacted, and so many others.
fn describe_obstacle((stream, obstacle): &(Name, Obstacle), others: usize) -> String {
    let why = match obstacle {
        Obstacle::Disk(bytes) => format!(
            "a pass needs about {} of free space besides the reserves, and the leader's disk or those of a \
             majority lack it: make space, or trim another stream",
            show_size(*bytes)
        ),
        Obstacle::Catalog => {
            "the catalog has no room for it: delete streams that are not needed (tercet stream delete)".into()
        }
        Obstacle::Unreadable => "the leader cannot read all its records yet, and tries again".into(),
    };
    let others = if others == 0 { String::new() } else { format!(" (and {others} more)") };
    format!("the stream {stream}{others} is not being compacted, because {why}")
}

impl Driver<'_> {
    fn rooms(&self) -> impl Iterator<Item = Room> {
        self.replica.inspect(|catalog| catalog.rooms()).into_iter().flatten()
    }

    /// Returns a sentence for each table that is nearly full, and one if compaction cannot go on.
    pub(super) fn room_cautions(&self) -> impl Iterator<Item = String> {
        let full = self.rooms().filter(|room| room.used * 100 >= room.limit * WARNING_PERCENT);
        let obstacles = self.replica.obstacles();
        let obstacle = obstacles.first().map(|first| describe_obstacle(first, obstacles.len() - 1));
        full.map(|room| describe(&room, self.replica.versions().cluster)).chain(obstacle)
    }

    /// Logs that a full table has refused a request. Kafka's responses cannot carry the cause.
    pub(super) fn log_lack_of_room(&mut self, error: &SubmitError) {
        let SubmitError::Stream(StreamError { why, .. }) = error else { return };
        let table = [
            (StreamRefusal::TooManyStreams, Table::Streams),
            (StreamRefusal::TooManyPositions, Table::Offsets),
            (StreamRefusal::TooManyProducers, Table::Producers),
        ];
        let Some((_, table)) = table.into_iter().find(|(refusal, _)| refusal == why) else {
            return;
        };
        let logged = &mut self.room_refusals.0[table as usize];
        if logged.is_some_and(|at| at.elapsed() < LOG_INTERVAL) {
            return;
        }
        *logged = Some(Instant::now());
        let room = self.rooms().find(|room| room.table == table);
        if let Some(text) = room.map(|room| describe(&room, self.replica.versions().cluster)) {
            self.warn(format!("a request is refused, because {text}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sentence_names_the_cause_and_a_remedy_that_works() {
        let largest = |bytes| Some(("shop".parse().unwrap(), bytes));
        let room = Room { table: Table::Offsets, used: 900, limit: 1000, largest: largest(451) };
        let text = describe(&room, VERSION_GROUPS);
        assert!(
            text.contains("90 % used, most of it by the client shop") && text.contains("prune")
        );
        let text = describe(&Room { largest: largest(450), ..room }, VERSION_GROUPS - 1);
        assert!(text.ends_with("90 % used: tercet upgrade makes more room"), "{text}");
    }
}
