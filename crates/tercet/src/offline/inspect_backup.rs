//! `tercet inspect` of a backup: the entries at which a restore may end.

use std::io;
use std::ops::ControlFlow;
use std::path::Path;

use serde_json::json;
use tercet_backup::{Contents, Stamp};
use tercet_streams::EntryEffects;
use tercet_text::show_time;

use crate::backup::failure;
use crate::output;

/// Prints the entries that can remove records, or with `all` every one.
pub(crate) fn run(location: &Path, all: bool, json: bool) -> anyhow::Result<u8> {
    let mut last = None;
    let listed = tercet_backup::list(location, &mut |entry, streams| {
        let stamp = Stamp::of(entry);
        last = stamp.or(last);
        let effects = streams.effects(entry, all);
        if !all && effects.actions.is_empty() {
            return ControlFlow::Continue(());
        }
        let time_ms = last.and_then(|last| last.estimate(entry));
        let is_estimate = time_ms.is_some() && stamp.is_none();
        print(entry.header.index, EntryEffects { time_ms, ..effects }, is_estimate, json)
            .map_or_else(ControlFlow::Break, ControlFlow::Continue)
    });
    let Contents { entries, gaps, jumps, .. } = match listed.map_err(failure)? {
        ControlFlow::Continue(contents) => contents,
        ControlFlow::Break(error) => return Err(error.into()),
    };
    let which =
        if all { "" } else { " Without --entries, only those that can remove records are listed." };
    let but = if gaps.is_empty() && jumps.is_empty() {
        ""
    } else {
        ", without some that were trimmed or compacted before they were copied (see `tercet verify`)"
    };
    output::note(&format!(
        "The backup has the entries {} to {}{but}.{which} To undo an entry and all later ones, give the number \
         before it to `tercet restore --until-entry`.",
        entries.start,
        entries.end - 1
    ));
    Ok(0)
}

fn print(index: u64, effects: EntryEffects, is_estimate: bool, json: bool) -> io::Result<()> {
    let EntryEffects { time_ms, client, actions } = effects;
    let time = time_ms.map(show_time);
    if json {
        let value = json!({
            "index": index, "time": time, "time_estimated": is_estimate, "client": client,
            "actions": actions,
        });
        return output::line(value.to_string());
    }
    let what = if actions.is_empty() { "changes no stream".to_owned() } else { actions.join(", ") };
    let by = client.map_or(String::new(), |name| format!(", by {name}"));
    let mark = if is_estimate { '~' } else { ' ' };
    output::line(format!("{index:>8} {mark}{:<24}  {what}{by}", time.as_deref().unwrap_or("-")))
}
