//! Hands each command to the module that runs it.

use clap::CommandFactory as _;

use super::Args;
use super::command::Command;
use crate::lab::args::LabCommand;
use crate::lab::{self, class, node, sim};
use crate::offline::{inspect, inspect_backup, recover};
use crate::operate::{clean, members, status, transactions, transfer, trim, upgrade};
use crate::records::{clients, read, submit};
use crate::serve::advice::Place;
use crate::setup::args::ConfigCommand;
use crate::setup::{config_check, doctor, form, init, install, token};
use crate::topics::{self, streams};
use crate::{backup, bench, dev, groups, import, output, page, queues, serve};

/// Runs a command, and returns the exit code.
pub(crate) fn run(args: Args) -> anyhow::Result<u8> {
    let json = args.json;
    if matches!(
        args.command,
        Command::Lab {
            command: Some(
                LabCommand::Run(_)
                    | LabCommand::Check { .. }
                    | LabCommand::Grade(_)
                    | LabCommand::GradeClass(_)
            ),
            ..
        } | Command::Sim(_)
            | Command::Verify { .. }
            | Command::Explain(_)
            | Command::Doctor { .. }
            | Command::Config { .. }
    ) {
        output::outlive_reader();
    }
    match args.command {
        Command::Dev(dev) => dev::run(&dev, json),
        Command::Init(init) => init::run(&init, json),
        Command::Install { config } => install::run(&config, json),
        Command::Form(args) => block_on(form::run(args, json)),
        Command::Token(args) => token::token(&args, json),
        Command::Secret => token::secret(),
        Command::Ca { config } => token::authority(&config),
        Command::Serve(serve) => {
            serve::run(&serve, Place::Elsewhere, args.log.as_deref(), args.log_json, json)
        }
        Command::Node(node) => node::run(&node, args.log.as_deref(), args.log_json, json),
        Command::Submit(submit) => block_on(submit::submit(submit, json)),
        Command::Read(read) => block_on(read::read(read, json)),
        Command::Tail(tail) => block_on(read::tail(tail, json)),
        Command::Get(args) => block_on(read::get(args, json)),
        Command::Search(args) => block_on(read::search(args, json)),
        Command::Clients(args) => block_on(clients::show(args, json)),
        Command::Streams(args) => block_on(streams::show(args, json)),
        Command::Stream(change) => block_on(streams::change(change, json)),
        Command::Consumer(change) => block_on(streams::change_consumer(change, json)),
        Command::Topics(args) => block_on(topics::show(args, json)),
        Command::Groups(args) => block_on(groups::show(args, json)),
        Command::Group(change) => block_on(groups::change(change, json)),
        Command::Queues(args) => block_on(queues::list(args, json)),
        Command::Queue(command) => block_on(queues::run(command, json)),
        Command::Status(status) => block_on(status::status(status, json)),
        Command::Explain(nodes) => block_on(status::explain(nodes, json)),
        Command::Page(page) => block_on(page::serve_cluster(&page)),
        Command::Transfer(transfer) => block_on(transfer::transfer(transfer, json)),
        Command::Members(args) => block_on(members::show(args, json)),
        Command::Member(change) => block_on(members::change(change, json)),
        Command::Trim(trim) => block_on(trim::trim(trim, json)),
        Command::Backup(args) => block_on(backup::backup(args, json)),
        Command::Import(command) => block_on(import::run(command, json)),
        Command::Transactions(args) => block_on(transactions::run(args, json)),
        Command::Clean(args) => block_on(clean::run(args, json)),
        Command::Upgrade(args) => block_on(upgrade::run(args, json)),
        Command::Restore(args) => backup::restore(&args, json),
        Command::Verify { dirs } => inspect::verify(&dirs, json),
        Command::Inspect { dir, entries }
            if tercet_backup::is_backup(&dir) && !dir.join("wal").exists() =>
        {
            inspect_backup::run(&dir, entries, json)
        }
        Command::Inspect { dir, entries } => inspect::inspect(&dir, entries, json),
        Command::Recover { from, accept_loss, yes, without } => {
            recover::run(&from, &without, accept_loss, yes, json)
        }
        Command::Sh(args) => dev::sh(&args, json),
        Command::Do(args) => dev::run_lines(&args, json),
        Command::Lab { command: Some(command), .. } => lab::run(command, json),
        Command::Lab { command: None, page, file, program } => {
            block_on(page::serve(&page, class::program_of(&program)?, file))
        }
        Command::Sim(sim) => sim::run(&sim, json),
        Command::Bench(bench) => bench::run(&bench, json),
        Command::Doctor { dir } => doctor::run(&dir, json),
        Command::Config { command: ConfigCommand::Check(args) } => config_check::run(args, json),
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Args::command(), "tercet", &mut script);
            output::line(script)?;
            Ok(0)
        }
    }
}

/// Returns a runtime for the commands of a client. One thread is enough for them.
pub(crate) fn runtime() -> anyhow::Result<tokio::runtime::Runtime> {
    Ok(tokio::runtime::Builder::new_current_thread().enable_all().build()?)
}

pub(crate) fn block_on(command: impl Future<Output = anyhow::Result<u8>>) -> anyhow::Result<u8> {
    runtime()?.block_on(command)
}
