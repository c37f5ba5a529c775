//! Command lines that must be accepted or refused.

use clap::error::ErrorKind;

use super::discovery::parse_place;
use super::*;
use crate::lab::args::{LabCommand, Real};

fn real(arguments: &str) -> Result<(usize, Option<Real>), String> {
    let line = format!("tercet lab run {arguments}");
    let args = Args::try_parse_from(line.split(' ')).map_err(|error| error.to_string())?;
    let Command::Lab { command: Some(LabCommand::Run(run)), .. } = args.command else {
        return Err("it is another command".to_owned());
    };
    Ok((run.scripts.len(), run.real))
}

#[test]
fn real_takes_a_file_of_hosts_or_nothing() {
    let hosts = Some(Real::Hosts("h.toml".into()));
    assert_eq!(real("x"), Ok((1, None)));
    assert_eq!(real("x --real"), Ok((1, Some(Real::Here))));
    assert_eq!(real("--all --real"), Ok((0, Some(Real::Here))));
    assert_eq!(real("--all --real --repeat 2"), Ok((0, Some(Real::Here))));
    assert_eq!(real("x y --real h.toml"), Ok((2, hosts.clone())));
    assert_eq!(real("--all --real h.toml --scale 2"), Ok((0, hosts)));
    assert!(real("--real x").unwrap_err().contains("scripts go before --real"));
    assert!(real("x --repeat 2").is_err() && real("x --real --seeds 1..2").is_err());
}

/// A command in the text of a document may lack its arguments, but those that it has must be
/// right.
#[test]
fn the_documents_name_commands_that_exist() {
    let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let folders = std::fs::read_dir(root.join("docs")).expect("a directory").flatten();
    let docs = folders.filter_map(|folder| std::fs::read_dir(folder.path()).ok()).flatten();
    let docs = docs.map(|file| file.expect("a file").path());
    let mut commands = 0;
    for file in docs.chain([root.join("README.md"), root.join("CONTRIBUTING.md")]) {
        let Ok(document) = std::fs::read_to_string(&file) else { continue };
        let codes = document.split('`').skip(1).step_by(2);
        for command in codes.filter(|code| code.starts_with("tercet ")) {
            let alone = command.split(" | ").next().unwrap_or_default();
            let words = alone.split_whitespace().map(|word| word.replace('…', "n1"));
            let error = Args::try_parse_from(words).err().filter(|error| {
                !matches!(
                    error.kind(),
                    ErrorKind::MissingRequiredArgument
                        | ErrorKind::MissingSubcommand
                        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
                        | ErrorKind::DisplayHelp
                )
            });
            assert!(error.is_none(), "{}: `{command}`: {}", file.display(), error.unwrap());
            commands += 1;
        }
    }
    assert!(commands > 40, "only {commands} commands");
}

#[test]
fn a_node_has_a_name() {
    for words in ["n3", "3", "--to n3", "--to 3"] {
        let line = format!("tercet transfer {words}");
        let Command::Transfer(transfer) =
            Args::try_parse_from(line.split(' ')).expect(words).command
        else {
            panic!("it is another command");
        };
        assert_eq!(transfer.leader.or(transfer.to), Some(3), "{words}");
    }
    assert!(Args::try_parse_from(["tercet", "transfer", "n64"]).is_err());
    assert_eq!(parse_place("db:7101"), Ok("db:7101".to_owned()));
    assert!(parse_place("db").unwrap_err().contains("host:port"));
}

/// Parses the arguments of `tercet submit`. Returns the values, the key and the addresses.
fn submit(words: &[&str]) -> Result<(Vec<String>, Option<String>, String), String> {
    let line: Vec<OsString> = ["tercet", "submit"].iter().chain(words).map(Into::into).collect();
    let args = Args::read(&line).map_err(|error| error.to_string())?;
    let Command::Submit(submit) = args.command else {
        return Err("it is another command".to_owned());
    };
    Ok((submit.values, submit.key, submit.nodes.nodes.join(",")))
}

#[test]
fn submit_tells_options_from_values() {
    let at = ["--node", "h:1"];
    for (words, values, key) in [
        (&["paid", "--key", "order-4711"][..], &["paid"][..], Some("order-4711")),
        (&["--key", "order-4711", "paid"], &["paid"], Some("order-4711")),
        (&["a", "--key=k", "b"], &["a", "b"], Some("k")),
        (&["-5", "-0.5", "--key", "k", "-1e9"], &["-5", "-0.5", "-1e9"], Some("k")),
        (&["-"], &["-"], None),
        (&["a-b", "x --key y"], &["a-b", "x --key y"], None),
    ] {
        let values: Vec<String> = values.iter().map(ToString::to_string).collect();
        let expected = Ok((values, key.map(str::to_owned), "h:1".to_owned()));
        assert_eq!(submit(&[&at, words].concat()), expected);
        assert_eq!(submit(&[words, &at].concat()), expected);
    }
    let (values, key, _) = submit(&["a", "--", "--key", "-x"]).unwrap();
    assert_eq!((values.as_slice(), key), (&["a", "--key", "-x"].map(str::to_owned)[..], None));
    for (words, advice) in [
        (&["-x"][..], "use '-- -x'"),
        (&["paid", "-5 apples"], "use -- '-5 apples'"),
        (&["paid", "--kye", "order-4711"], "use '-- --kye'"),
        (&["--key", "k"], "<VALUES>"),
    ] {
        let error = submit(words).unwrap_err();
        assert!(error.contains(advice), "{words:?}: {error}");
    }
}
