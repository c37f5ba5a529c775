//! Generates docs/reference/cli.md. It reads the definitions of the commands, and not their rendered help,
//! which depends on the terminal's width and shows the values of environment variables.

use std::collections::BTreeMap;
use std::fs;

use clap::{Arg, Command, CommandFactory as _};

use super::Args;
use super::help::{EXIT_CODES, GROUPS};

const UPDATE: &str = "TERCET_UPDATE=1 cargo test the_reference_is_current";

/// For the row of each option, the first command that has it.
type Described = BTreeMap<String, String>;

#[test]
fn the_reference_is_current() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/cli.md");
    let page = page();
    if std::env::var_os("TERCET_UPDATE").is_some_and(|value| value == "1") {
        fs::write(path, &page).unwrap();
    }
    assert!(
        fs::read_to_string(path).unwrap() == page,
        "docs/reference/cli.md is stale: run {UPDATE}"
    );
}

fn page() -> String {
    let mut program = Args::command().disable_help_subcommand(true);
    program.build();
    let mut page = format!(
        "# The command line\n\n\
         These are the commands and options of `tercet`, as `--help` describes them.\n\
         This page is generated from their definitions by `{UPDATE}`.\n\n\
         | for | commands |\n| --- | --- |\n"
    );
    for (heading, names) in GROUPS {
        let links: Vec<_> = names.iter().map(|name| format!("[{name}](#tercet-{name})")).collect();
        page += &format!("| {heading} | {} |\n", links.join(", "));
    }
    page += "\n## General options\n\nAn option overrides its environment variable.\n";
    page += &table(program.get_arguments());
    page += "\n## Exit codes\n\n| code | meaning |\n| --- | --- |\n";
    for (code, meaning) in EXIT_CODES {
        page += &format!("| {code} | {} |\n", markdown(meaning));
    }
    let mut described = Described::new();
    for (heading, names) in GROUPS {
        page += &format!("\n## {heading}\n");
        for name in names {
            page += &section(program.find_subcommand_mut(name).unwrap(), &mut described);
        }
    }
    page
}

/// Describes a command, and then its subcommands. An option that is described already gets a link.
fn section(command: &mut Command, described: &mut Described) -> String {
    let usage = command.render_usage().to_string();
    let mut text = format!(
        "\n### {}\n\n{}.\n{}",
        command.get_bin_name().unwrap(),
        markdown(&command.get_about().expect("every command is described").to_string()),
        code_block(usage.trim_start_matches("Usage:")),
    );
    let mut own = Vec::new();
    let mut shared: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for arg in command.get_arguments() {
        if arg.is_global_set() || arg.is_hide_set() || arg.get_id() == "help" {
            continue;
        }
        let name = command.get_bin_name().unwrap();
        let first = described.entry(row(arg)).or_insert_with(|| name.to_owned()).clone();
        match arg.get_long() {
            Some(long) if first != name => {
                shared.entry(first).or_default().push(format!("`--{long}`"));
            }
            _ => own.push(arg),
        }
    }
    text += &table(own.into_iter());
    for (first, options) in shared {
        let (name, anchor) = (first.trim_start_matches("tercet "), first.replace(' ', "-"));
        text += &format!("\nIt shares {} with [{name}](#{anchor}).\n", options.join(", "));
    }
    let notes = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    for paragraph in notes.split_terminator("\n\n") {
        text += &match paragraph.split_once(":\n  ") {
            Some((title, lines)) => format!("\n{}:\n{}", markdown(title), code_block(lines)),
            None => format!("\n{}\n", markdown(paragraph)),
        };
    }
    text.extend(command.get_subcommands_mut().map(|command| section(command, described)));
    text
}

/// Returns a `text` block. The tests of the documents would run a `console` block.
fn code_block(lines: &str) -> String {
    let lines: Vec<&str> = lines.lines().map(str::trim).collect();
    format!("\n```text\n{}\n```\n", lines.join("\n"))
}

fn table<'a>(args: impl Iterator<Item = &'a Arg>) -> String {
    let rows: String = args.filter(|arg| !arg.is_hide_set()).map(row).collect();
    if rows.is_empty() {
        return rows;
    }
    format!("\n| argument | meaning | default |\n| --- | --- | --- |\n{rows}")
}

fn row(arg: &Arg) -> String {
    let short = arg.get_short().map(|short| format!("`-{short}`, ")).unwrap_or_default();
    let help = arg.get_help().expect("every argument is described").to_string();
    // A default that is no constant stands at the end of the text.
    let (meaning, default) = help.split_once(" [default: ").unwrap_or((&help, ""));
    let (mut meaning, mut default) = (markdown(meaning), markdown(default.trim_end_matches(']')));
    if arg.get_action().takes_values() {
        let constants = arg.get_default_values().iter().filter(|value| !value.is_empty());
        default.extend(constants.map(|value| format!("`{}`", value.display())));
        let values: Vec<String> = arg
            .get_possible_values()
            .iter()
            .filter(|value| !value.is_hide_set())
            .map(|value| {
                let help = value.get_help().map(|help| format!(" ({help})")).unwrap_or_default();
                format!("`{}`{help}", value.get_name())
            })
            .collect();
        if arg.get_long() == Some("allow") {
            meaning += ". Values: [the rules](../teach/grading.md#the-rules)";
        } else if !values.is_empty() {
            meaning += &format!(". Values: {}", values.join(", "));
        }
    }
    if let Some(variable) = arg.get_env() {
        meaning += &format!(". Environment: `{}`", variable.display());
    }
    format!("| {short}`{arg}` | {meaning}. | {default} |\n")
}

/// Sets options and variables as code, and escapes what Markdown would interpret. Code that the
/// text has already stays as it is.
fn markdown(text: &str) -> String {
    let word = |word: &str| {
        let name = word.trim_end_matches([',', '.', ':', ';']);
        if name.starts_with("--") || name.starts_with("TERCET_") || name.starts_with(['\\', '[']) {
            format!("`{name}`{}", &word[name.len()..])
        } else {
            word.replace('|', "\\|").replace('<', "\\<").replace('*', "\\*")
        }
    };
    let mut parts: Vec<String> = text.split('`').map(str::to_owned).collect();
    for prose in parts.iter_mut().step_by(2) {
        *prose = prose.split(' ').map(word).collect::<Vec<_>>().join(" ");
    }
    parts.join("`")
}
