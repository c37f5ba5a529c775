//! Each kind of token against each route, call, method and Kafka request of a real node.
//!
//! The requests are for the topic `a.t`, the group `g` and the queue `q`. A row names the tokens that
//! may make it, each by a letter. The test fails for a request that the node offers and that has no row.

mod grpc;
mod http;
mod kafka;

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use anyhow::{Context as _, ensure};
use tercet_client::ClusterUrl;
use tercet_testkit::Cluster;

use super::secrets::told;
use crate::support::operator::{at, on_nodes, says};

/// The letter of each token, and the arguments that make it.
const TOKENS: [(char, &str); 10] = [
    ('m', "--may=monitor"),
    ('a', "--may=append"),
    ('r', "--may=read"),
    ('g', "--may=read --group=g --group=q*"),
    ('w', "--may=append,read"),
    ('t', "--may=append,read --group=g --group=q*"),
    ('p', "--may=operate --prefix=a."),
    ('q', "--may=operate --prefix=a. --group=g --group=q*"),
    ('n', "--may=operate --prefix=b. --group=b.*"),
    ('o', "--may=operate"),
];
const SECRET: &str = "a secret that everybody may read here";
/// The token `l`: what release 0.4.0 made of that secret for `--may read`.
const READER_OF_0_4_0: &str = "eyJ0eXAiOiJKV1QiLCJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJvbGQiLCJtYXkiOlsicmVhZCJdfQ.TP6pwqyYEe94MVRpMQSUmMZ6Kuk60zTT-pKrFpWWggI";

const ANYONE: &str = "margwtpqnol";
const MONITOR: &str = "mrgwtol";
/// Those who may read the whole cluster, and so `default`.
const READ_ALL: &str = "rgwtol";
const READ_SOME: &str = "rgwtpqnol";
const READ_TOPIC: &str = "rgwtpqol";
const APPEND_ALL: &str = "awto";
const APPEND_SOME: &str = "awtpqno";
const APPEND_TOPIC: &str = "awtpqo";
const USE_TOPIC: &str = "argwtpqol";
const USE_GROUP: &str = "gtqol";
const APPEND_WITH_GROUP: &str = "tqo";
const OPERATE_TOPIC: &str = "pqo";
const OPERATE_GROUP: &str = "qo";
const OPERATE: &str = "o";

/// The value of each record.
const VALUE: &str = "hush-hush";

/// The connections of one token.
struct Caller {
    letter: char,
    http: http::Connection,
    kafka: kafka::Login,
}

/// What a node has answered.
struct Answer {
    is_refused: bool,
    text: String,
}

type Send = Box<dyn Fn(&Cluster, &mut Caller) -> anyhow::Result<Answer>>;

struct Row {
    /// The request as the node lists it, such as `GET /v1/topics/{topic}`.
    name: String,
    allowed: &'static str,
    /// The request as text, in which a neighbour may find the name of the topic.
    text: String,
    send: Send,
}

impl Row {
    /// Makes the request, and returns what is wrong with the answer.
    fn fault(&self, cluster: &Cluster, caller: &mut Caller) -> anyhow::Result<Option<String>> {
        let letter = caller.letter;
        let answer = (self.send)(cluster, caller);
        let answer = answer.with_context(|| format!("{letter}: {}", self.text))?;
        let fault = if answer.is_refused == self.allowed.contains(letter) {
            if answer.is_refused { "is refused" } else { "is not refused" }
        } else if "man".contains(letter) && answer.text.contains(VALUE) {
            "gets a record"
        } else if letter == 'n' && answer.text.contains("a.t") && !self.text.contains("a.t") {
            "learns the name of a topic"
        } else {
            return Ok(None);
        };
        Ok(Some(format!(
            "{letter} {fault}: {} {:.200} -> {:.300}",
            self.name, self.text, answer.text
        )))
    }
}

fn callers(cluster: &Cluster, file: &Path, broker: &str) -> anyhow::Result<Vec<Caller>> {
    let authority = told("ca", file, &[])?;
    let mut urls = Vec::new();
    for (letter, arguments) in TOKENS {
        let arguments = format!("--name=client-{letter} {arguments}");
        let url = told("token", file, &Vec::from_iter(arguments.split(' ')))?;
        urls.push((letter, url.parse::<ClusterUrl>().map_err(anyhow::Error::msg)?));
    }
    urls.push(('l', ClusterUrl { token: READER_OF_0_4_0.to_owned(), ..urls[0].1.clone() }));
    let connect = |(letter, url): (char, ClusterUrl)| {
        let http = http::Connection::new(cluster, &url)?;
        let kafka = kafka::Login {
            address: broker.to_owned(),
            authority: authority.clone(),
            token: url.token,
        };
        Ok(Caller { letter, http, kafka })
    };
    urls.into_iter().map(connect).collect()
}

fn last_index(cluster: &Cluster) -> anyhow::Result<u64> {
    Ok(cluster.status(1).context("the node runs")?.last_index)
}

#[test]
fn each_token_may_make_only_the_requests_of_its_rows() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("demo.toml");
    let member = "[[cluster.node]]\nid = 1\npeer = \"h:7201\"\nclient = \"h:7101\"";
    fs::write(&file, format!("[cluster]\nsecret = \"{SECRET}\"\n{member}\n")).unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
    let config = format!("--config={}", file.display());
    let name = "each_token_may_make_only_the_requests_of_its_rows";
    on_nodes(name, (1, 0), &[&config, "--lab"], |cluster, _| {
        let brokers = cluster.enable_kafka()?;
        cluster.start_all()?;
        cluster.await_healed()?;
        for command in [
            &format!("submit {VALUE}"),
            &format!("submit {VALUE} {VALUE} --stream=a.t"),
            "consumer set g 1 --stream=a.t",
            "queue create q --topic=a.t",
        ] {
            says(&format!("{command} {config} {}", at(cluster, &[1])), 0, "")?;
        }
        let mut callers = callers(cluster, &file, &brokers[0])?;
        let operator = callers.iter_mut().find(|caller| caller.letter == 'o').context("o")?;
        let mut offered = http::offered(cluster, operator)?;
        offered.extend(grpc::offered()?);
        offered.extend(kafka::offered(operator)?);
        let rows =
            Vec::from_iter([http::rows(), grpc::rows(), kafka::rows()].into_iter().flatten());
        let listed = BTreeSet::from_iter(rows.iter().map(|row| row.name.clone()));
        let unmatched = Vec::from_iter(offered.symmetric_difference(&listed));
        ensure!(
            unmatched.is_empty(),
            "each request needs a row, and each row a request: {unmatched:?}"
        );

        // No refused request changes the log, and none of a token that may only read or monitor.
        let changes_nothing =
            |row: &Row, letter| !row.allowed.contains(letter) || "mr".contains(letter);
        let mut faults = Vec::new();
        for is_quiet in [true, false] {
            for row in &rows {
                let before = last_index(cluster)?;
                let own = callers
                    .iter_mut()
                    .filter(|caller| changes_nothing(row, caller.letter) == is_quiet);
                for caller in own {
                    faults.extend(row.fault(cluster, caller)?);
                }
                if is_quiet && last_index(cluster)? != before {
                    faults.push(format!("the log has changed at {}", row.text));
                }
            }
        }
        ensure!(faults.is_empty(), "{}", faults.join("\n"));
        Ok(())
    });
}
