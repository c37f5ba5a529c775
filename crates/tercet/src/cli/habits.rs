//! The habits that people bring from `rpk`, `nats`, `etcdctl` and Kafka's tools. A command line of theirs is
//! refused with the right one: a second name for each command would have to work for ever.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};

const SUBMIT: &str =
    "`tercet submit --stream NAME VALUE` appends; `-` for VALUE takes standard input";
const READ: &str = "`tercet read NAME` prints a topic, and `tercet tail -f NAME` follows it";
const CLUSTER: &str = "name the nodes with --node, or once in TERCET_NODES or TERCET_URL";
const RESET: &str = "`tercet group reset NAME first` moves a group; so do `end` and a time";
const GROUPS: &str =
    "`tercet groups` lists consumers and groups, and `tercet groups NAME` shows one";
const LISTS: &str = "list ls info describe report get show";

/// Commands, the words that may follow them, and the advice. No words stand for any.
const COMMANDS: [(&str, &str, &str); 20] = [
    ("produce pub publish put append write send", "", SUBMIT),
    ("consume sub subscribe get watch cat", "", READ),
    ("topic stream", "produce pub", SUBMIT),
    ("topic stream", "consume view", READ),
    ("topic stream", "add create", "`tercet stream create NAME --partitions 4` creates a topic"),
    ("topic stream", "delete rm del", "`tercet stream delete NAME` deletes a topic"),
    (
        "topic stream",
        "alter-config add-partitions edit update",
        "`tercet stream set NAME` changes a topic",
    ),
    (
        "topic stream",
        "purge trim trim-prefix",
        "`tercet trim --stream NAME --keep 0` deletes the records",
    ),
    ("stream", LISTS, "`tercet streams` lists the streams, and `tercet streams NAME` shows one"),
    ("topic", "", "`tercet topics` lists the topics, and `tercet topics NAME` shows one"),
    ("group consumer", LISTS, GROUPS),
    ("group consumer", "seek reset reset-offsets", RESET),
    ("group consumer", "delete rm del", "`tercet group delete NAME` deletes a consumer or a group"),
    ("group", "", GROUPS),
    (
        "consumer",
        "add create next",
        "`tercet read NAME --consumer CONSUMER` creates a consumer, and reads on",
    ),
    ("consumers", "", "`tercet groups` lists consumers and groups"),
    ("queue", LISTS, "`tercet queues` lists the queues, and `tercet queue show NAME` shows one"),
    ("member", LISTS, "`tercet members` lists the members"),
    (
        "endpoint cluster server health",
        "",
        "`tercet status` shows the nodes, and `tercet explain` their health",
    ),
    ("context ctx profile", "", CLUSTER),
];

/// Options, and the advice.
const OPTIONS: [(&str, &str); 10] = [
    ("-s -b --server --servers --brokers --endpoints --bootstrap-server --context --url", CLUSTER),
    (
        "-o -w --output --format --write-out --offset",
        "--json prints JSON; a read begins at --since, --last or --from",
    ),
    ("-t --topic", "--stream NAME names a topic, and NAME:0 its first partition"),
    ("-n -c --num --count --max-messages", "--limit N ends a read after so many records"),
    ("-f --follow", READ),
    ("-k", "the key of a record is --record-key"),
    ("-H", "a header is --header NAME=VALUE"),
    ("-g --group", "--consumer NAME reads on from a stored offset"),
    (
        "-p --partition",
        "--partitions sets their number; partition 3 of orders is --stream orders:3",
    ),
    ("--to --to-earliest --to-latest --to-datetime", RESET),
];

fn has(list: &str, word: &str) -> bool {
    list.split(' ').any(|known| known == word)
}

fn advice_for(command: &str, next: &str) -> Option<&'static str> {
    let fits =
        |commands, after: &str| has(commands, command) && (after.is_empty() || has(after, next));
    COMMANDS.iter().find(|(commands, after, _)| fits(commands, after)).map(|(.., advice)| *advice)
}

/// Moves a `--node` that comes before the command behind it.
pub(super) fn with_node_last(words: &[OsString]) -> Vec<OsString> {
    let mut words = words.to_vec();
    let is_global = |word: &&OsString| *word == "--json";
    let at = 1 + words.iter().skip(1).take_while(is_global).count();
    let count = match words.get(at).and_then(|word| word.to_str()) {
        Some("--node") => 2,
        Some(word) if word.starts_with("--node=") => 1,
        Some(_) | None => return words,
    };
    let end = words.iter().position(|word| word == "--").unwrap_or(words.len());
    if at + count < end {
        words[at..end].rotate_left(count);
    }
    words
}

/// Replaces the parser's guess by the advice for a habit.
pub(super) fn with_advice(mut error: clap::Error, words: &[OsString]) -> clap::Error {
    let words: Vec<&str> = words.iter().skip(1).filter_map(|word| word.to_str()).collect();
    let mut plain = words.iter().filter(|word| !word.starts_with('-')).copied();
    let (command, next) = (plain.next().unwrap_or(""), plain.next().unwrap_or(""));
    let advice = match (error.kind(), error.get(ContextKind::InvalidArg)) {
        (ErrorKind::InvalidSubcommand, _) => advice_for(command, next),
        // As in `topics create orders`.
        (ErrorKind::UnknownArgument, Some(ContextValue::String(word)))
            if has("topics streams groups queues", command) && !word.starts_with('-') =>
        {
            advice_for(command.trim_end_matches('s'), next)
        }
        (ErrorKind::UnknownArgument, Some(ContextValue::String(option))) => {
            OPTIONS.iter().find(|(options, _)| has(options, option)).map(|(_, advice)| *advice)
        }
        (ErrorKind::MissingRequiredArgument, _)
            if command == "submit" && !words.contains(&"--tombstone") =>
        {
            Some("`tercet submit -` takes the lines of standard input")
        }
        (ErrorKind::ArgumentConflict, _)
            if words.contains(&"--from") && !words.contains(&"--stream") =>
        {
            Some("each partition has its own numbers, so --from goes with --stream NAME")
        }
        _ => None,
    };
    if let Some(advice) = advice {
        // How to pass a word as a value is still worth knowing.
        let mut tips = vec![advice.into()];
        if let Some(ContextValue::StyledStrs(others)) = error.remove(ContextKind::Suggested) {
            tips.extend(others);
        }
        error.remove(ContextKind::SuggestedSubcommand);
        error.remove(ContextKind::SuggestedArg);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips));
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Args;
    use crate::cli::command::Command;

    fn read(line: &str) -> Result<Args, clap::Error> {
        Args::read(&Vec::from_iter(line.split(' ').map(OsString::from)))
    }

    #[test]
    fn a_habit_is_answered_with_the_right_command() {
        for (line, advice) in [
            ("stream list", "`tercet streams`"),
            ("stream info orders", "`tercet streams NAME`"),
            ("consumer list", "`tercet groups`"),
            ("--json member list", "`tercet members`"),
            ("produce orders", "`tercet submit --stream"),
            ("topic consume orders", "`tercet read NAME`"),
            ("topic describe orders", "`tercet topics NAME`"),
            ("group seek g --to start", "`tercet group reset"),
            ("topics create orders", "`tercet stream create"),
            ("groups delete g", "`tercet group delete"),
            ("group fraud", "`tercet groups NAME`"),
            ("read orders -n 3", "--limit"),
            ("read orders -f", "`tercet tail -f"),
            ("submit --topic orders 1", "--stream NAME"),
            ("context ls", "TERCET_NODES"),
            ("-s host:1 streams", "--node"),
            ("streams -o json", "--json"),
            ("submit --stream orders", "`tercet submit -`"),
            ("read orders --from 3", "--stream NAME"),
        ] {
            let error = read(&format!("tercet {line}")).unwrap_err().to_string();
            assert!(error.contains(advice) && !error.contains("upgrade"), "{line}: {error}");
        }
    }

    #[test]
    fn each_command_in_an_advice_exists() {
        let all = COMMANDS.map(|it| it.2).into_iter().chain(OPTIONS.map(|it| it.1));
        for code in all.flat_map(|advice| advice.split('`')).filter(|it| it.starts_with("tercet "))
        {
            let error =
                read(code).err().filter(|it| it.kind() != ErrorKind::MissingRequiredArgument);
            assert!(error.is_none(), "{code}: {error:?}");
        }
    }

    #[test]
    fn the_node_may_come_before_the_command() {
        for line in ["--node h:1 submit a", "--json --node=h:1 submit -- a"] {
            let Command::Submit(submit) = read(&format!("tercet {line}")).unwrap().command else {
                panic!("it is another command");
            };
            assert_eq!((submit.nodes.nodes, submit.values), (vec!["h:1".into()], vec!["a".into()]));
        }
        assert!(read("tercet --node").is_err() && read("tercet --node h:1").is_err());
    }
}
