//! The layout of `tercet --help`: the commands in groups, by who needs them, and the exit codes.

use clap::Command;

/// The heading of each group, and the names of its commands.
pub(super) const GROUPS: [(&str, &[&str]); 6] = [
    ("First steps, and learning Raft", &["dev", "lab", "node", "sh", "do"]),
    (
        "Clients",
        &[
            "submit", "read", "tail", "get", "search", "streams", "stream", "consumer", "topics",
            "groups", "group", "queues", "queue",
        ],
    ),
    (
        "Operators: setting up",
        &["init", "install", "serve", "form", "config", "token", "secret", "ca", "doctor"],
    ),
    (
        "Operators: a running cluster",
        &[
            "status",
            "explain",
            "clients",
            "page",
            "members",
            "member",
            "transfer",
            "trim",
            "clean",
            "backup",
            "import",
            "upgrade",
            "transactions",
        ],
    ),
    ("Operators: stopped nodes", &["verify", "inspect", "restore", "recover"]),
    ("Testing and tools", &["bench", "sim", "completions"]),
];

/// The exit codes of the program, and their meanings.
pub(super) const EXIT_CODES: [(u8, &str); 10] = [
    (0, "done"),
    (1, "failed"),
    (2, "wrong usage or configuration; explain: degraded"),
    (3, "no quorum; submit: not appended, try again later"),
    (4, "submit: may have been appended; repeat it with the same --key"),
    (5, "backup: done, but a trim has left a gap"),
    (10, "serve: a port is taken"),
    (11, "serve: the data directory cannot be used"),
    (12, "serve: the disk failed"),
    (13, "serve: the node was removed"),
];

/// Returns the program with this layout.
pub(super) fn grouped(program: Command) -> Command {
    let style = *program.get_styles().get_header();
    let mut template = "{about}\n\n{usage-heading} {usage}\n\n".to_owned();
    for ((heading, names), number) in GROUPS.into_iter().zip(1..) {
        let summary = |name: &&'static str| {
            let about = program.find_subcommand(name)?.get_about()?;
            Some(Command::new(name).about(about.clone()))
        };
        // Clap has one heading for all commands, so it renders each group as a program of its own.
        let list = Command::new(heading)
            .subcommands(names.iter().filter_map(summary))
            .disable_help_subcommand(number < GROUPS.len())
            .max_term_width(100)
            .help_template(format!("{style}{heading}:{style:#}\n{{subcommands}}"))
            .render_help();
        template += &format!("{}\n", list.ansi());
    }
    template += &format!("{style}Options:{style:#}\n{{options}}\n\n{style}Exit codes:{style:#}\n");
    for (code, meaning) in EXIT_CODES {
        template += &format!("  {code:>2}  {meaning}\n");
    }
    program.help_template(template)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::cli::Args;

    #[test]
    fn every_command_is_in_exactly_one_group() {
        let program = Args::command();
        let mut commands: Vec<&str> = program.get_subcommands().map(Command::get_name).collect();
        let mut grouped = GROUPS.map(|(_, names)| names).concat();
        commands.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, commands);
    }

    #[test]
    fn help_lists_each_command_under_its_heading() {
        let help = Args::read(&["tercet".into(), "--help".into()]).unwrap_err().to_string();
        let mut rest = help.as_str();
        for (heading, names) in GROUPS {
            let names = names.iter().map(|name| format!("\n  {name}"));
            for text in std::iter::once(format!("\n{heading}:")).chain(names) {
                (_, rest) = rest.split_once(&text).unwrap_or_else(|| panic!("{text} in {help}"));
            }
        }
        assert!(rest.contains("--json") && rest.contains("Exit codes:"), "{help}");
    }
}
