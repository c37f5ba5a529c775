//! Reads a line of a student's program. Nothing in it is trusted, and each mistake gets a sentence
//! that names the field.

use std::collections::BTreeMap;
use std::rc::Rc;

use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use tercet_raft::{LogPos, NodeId, RoleKind};

use crate::finding::{Breach, breach, quoted};
use crate::protocol::{Answer, Append, Body, Entry, Message, Reply, Save, State};
use crate::rule::Rule;

/// The largest number that every language holds exactly.
const NUMBER_MAX: u64 = 1 << 53;
const REQUIRED: [&str; 5] = ["role", "term", "voted", "commit", "log"];
const OPTIONAL: [&str; 4] = ["save", "send", "answers", "reset_timer"];
const NO_PRE_VOTE: &str = "pre-vote is no part of this protocol";

type Read<T> = Result<T, Breach>;

/// Checks a line as an answer of `n1` in a cluster of three. Returns the lines that the receivers of
/// its messages get.
///
/// # Errors
/// The line is no answer. The text says why.
pub fn check_answer(line: &[u8]) -> Result<Vec<String>, String> {
    let node = NodeId::new(1).expect("1 is a slot");
    let answer = parse(line, node, 3).map_err(|breach| breach.fact)?;
    Ok(answer.send.iter().map(|message| message.line.clone()).collect())
}

/// Reads the answer of `node` in a cluster of `nodes`.
pub(crate) fn parse(line: &[u8], node: NodeId, nodes: u8) -> Read<Answer> {
    let top = Object { fields: fields_of(line)?, what: "its answer".to_owned(), node, nodes };
    let state = State {
        role: top.role()?,
        term: top.number("term")?,
        voted: top.node_or_null("voted")?,
        commit: top.index("commit")?,
        log: top.entries("log")?,
    };
    top.refuse_misspelt_fields()?;
    let save = top.optional("save").map(|raw| top.inner(raw, "\"save\"")?.save()).transpose()?;
    let mut send = top.each("send", "a message", |message| message.message().map(Rc::new))?;
    send.sort_by_key(|message| message.to);
    let mut replies = top.each("answers", "an item of \"answers\"", Object::reply)?;
    replies.sort_by_key(|(id, _)| *id);
    let reset_timer = top.optional("reset_timer").is_some() && top.flag("reset_timer")?;
    Ok(Answer { state, save: save.unwrap_or_default(), send, replies, reset_timer })
}

/// Returns whether a line is meant as an answer, and not as a note to the programmer.
pub(crate) fn is_answer(line: &[u8]) -> bool {
    fields_of(line).is_ok()
}

fn fields_of(line: &[u8]) -> Read<BTreeMap<String, &RawValue>> {
    let text = || String::from_utf8_lossy(line);
    let stray = || match text().trim() {
        "" => breach(Rule::StrayPrint, "printed an empty line before its answer to this input"),
        text => breach(
            Rule::StrayPrint,
            format!("printed {} before its answer to this input", quoted(text)),
        ),
    };
    // Some runtimes begin their output with a byte order mark.
    let json = line.strip_prefix(b"\xef\xbb\xbf").unwrap_or(line);
    match serde_json::from_slice::<BTreeMap<String, &RawValue>>(json) {
        Ok(fields) if ["role", "voted", "log"].iter().any(|name| fields.contains_key(*name)) => {
            Ok(fields)
        }
        Err(error) if json.starts_with(b"{") && (error.is_eof() || text().contains("role")) => {
            let fact = format!("answered with a line that is not one JSON object ({error})");
            Err(breach(Rule::Malformed, fact))
        }
        Ok(_) | Err(_) => Err(stray()),
    }
}

/// A JSON object in an answer.
struct Object<'a> {
    fields: BTreeMap<String, &'a RawValue>,
    /// Its name in a sentence.
    what: String,
    node: NodeId,
    nodes: u8,
}

impl<'a> Object<'a> {
    fn inner(&self, raw: &'a RawValue, what: &str) -> Read<Self> {
        let fields = serde_json::from_str(raw.get()).map_err(|_| {
            breach(
                Rule::Malformed,
                format!("wrote {} as {what}: it must be an object", quoted(raw.get())),
            )
        })?;
        Ok(Self { fields, what: what.to_owned(), ..*self })
    }

    /// Returns a field, unless it is missing or `null`.
    fn optional(&self, name: &str) -> Option<&'a RawValue> {
        self.fields.get(name).copied().filter(|raw| raw.get() != "null")
    }

    fn get<T: DeserializeOwned>(&self, name: &str, wanted: &str) -> Read<T> {
        let raw = self.fields.get(name).ok_or_else(|| {
            breach(Rule::Malformed, format!("left \"{name}\" out of {}: it is {wanted}", self.what))
        })?;
        serde_json::from_str(raw.get()).map_err(|_| self.wrong(name, wanted))
    }

    fn wrong(&self, name: &str, wanted: &str) -> Breach {
        let found = quoted(self.fields[name].get());
        let fact = format!("wrote {found} as \"{name}\" in {}: it must be {wanted}", self.what);
        breach(Rule::Malformed, fact)
    }

    fn number(&self, name: &str) -> Read<u64> {
        let wanted = "a whole number below 2^53";
        match u64::try_from(self.get::<i64>(name, wanted)?) {
            Ok(number) if number < NUMBER_MAX => Ok(number),
            Ok(_) => Err(self.wrong(name, wanted)),
            // This is mostly a mistake in Raft, and not in JSON.
            Err(_) => Err(breach(Rule::IndexesFromOne, self.wrong(name, "0 or more").fact)),
        }
    }

    fn index(&self, name: &str) -> Read<usize> {
        usize::try_from(self.number(name)?).map_err(|_| self.wrong(name, "smaller"))
    }

    fn flag(&self, name: &str) -> Read<bool> {
        self.get(name, "true or false")
    }

    fn role(&self) -> Read<RoleKind> {
        let wanted = r#""follower", "candidate" or "leader""#;
        match self.get::<String>("role", wanted)?.as_str() {
            "follower" => Ok(RoleKind::Follower),
            "candidate" => Ok(RoleKind::Candidate),
            "leader" => Ok(RoleKind::Leader),
            role if role.to_lowercase().starts_with("pre") => {
                Err(self.wrong("role", &format!("{wanted}; {NO_PRE_VOTE}")))
            }
            _ => Err(self.wrong("role", wanted)),
        }
    }

    fn member(&self, name: &str) -> Option<NodeId> {
        let node = NodeId::new(name.strip_prefix('n')?.parse().ok()?)?;
        (node.slot() <= self.nodes && node.to_string() == name).then_some(node)
    }

    fn node_or_null(&self, name: &str) -> Read<Option<NodeId>> {
        let wanted = r#"a node such as "n1", or null"#;
        let node = |text: String| self.member(&text).ok_or_else(|| self.wrong(name, wanted));
        self.get::<Option<String>>(name, wanted)?.map(node).transpose()
    }

    fn entries(&self, name: &str) -> Read<Vec<Entry>> {
        let wanted = r#"a list of entries such as [2,"a"], each with a term and a text or null"#;
        // Go writes an empty list as `null`.
        let entries: Option<Vec<(u64, Option<String>)>> = self.get(name, wanted)?;
        let entry = |(term, value): (u64, Option<String>)| {
            let entry = Entry { term, value: value.map(Rc::from) };
            if term < NUMBER_MAX { Ok(entry) } else { Err(self.wrong(name, wanted)) }
        };
        entries.into_iter().flatten().map(entry).collect()
    }

    fn each<T>(&self, name: &str, what: &str, read: impl Fn(Self) -> Read<T>) -> Read<Vec<T>> {
        let Some(raw) = self.optional(name) else { return Ok(Vec::new()) };
        let items: Vec<&RawValue> =
            serde_json::from_str(raw.get()).map_err(|_| self.wrong(name, "a list"))?;
        items.into_iter().map(|item| read(self.inner(item, what)?)).collect()
    }

    /// Other fields are allowed, but `resetTimer` would be ignored, and look like a bug in Raft.
    fn refuse_misspelt_fields(&self) -> Read<()> {
        let is_known = |name: &str| REQUIRED.contains(&name) || OPTIONAL.contains(&name);
        for name in self.fields.keys().filter(|name| !is_known(name) && name.len() < 16) {
            let mut missing = OPTIONAL.iter().filter(|known| !self.fields.contains_key(**known));
            if let Some(meant) =
                missing.find(|known| strsim::levenshtein(&name.to_lowercase(), known) <= 1)
            {
                let fact =
                    format!("wrote the field {} in its answer: it is \"{meant}\"", quoted(name));
                return Err(breach(Rule::Malformed, fact));
            }
        }
        Ok(())
    }

    fn save(&self) -> Read<Save> {
        let mut save = Save::default();
        for name in self.fields.keys() {
            match name.as_str() {
                "term" => save.term = Some(self.number(name)?),
                "voted" => save.voted = Some(self.node_or_null(name)?),
                "log" => save.log = Some(self.entries(name)?),
                _ => {
                    let fact = format!(
                        r#"saved {}: only "term", "voted" and "log" can be saved"#,
                        quoted(name)
                    );
                    return Err(breach(Rule::Malformed, fact));
                }
            }
        }
        Ok(save)
    }

    fn reply(self) -> Read<(u64, Reply)> {
        let reply = if self.optional("index").is_none() && self.fields.contains_key("redirect") {
            Reply::Redirect(self.node_or_null("redirect")?)
        } else {
            Reply::Committed(self.index("index")?)
        };
        Ok((self.number("id")?, reply))
    }

    fn message(mut self) -> Read<Message> {
        let kinds = r#""Vote", "VoteReply", "Append" or "AppendReply""#;
        let kind: String = self.get("type", kinds)?;
        if kind.to_lowercase().starts_with("pre") {
            return Err(self.wrong("type", &format!("{kinds}; {NO_PRE_VOTE}")));
        }
        let unknown = self.wrong("type", kinds);
        self.what = format!("its {kind}");
        let body = match kind.as_str() {
            "Vote" => {
                Body::Vote { last: LogPos::new(self.number("last_term")?, self.number("last")?) }
            }
            "VoteReply" => Body::VoteReply { ok: self.flag("ok")? },
            "Append" => Body::Append(Append {
                prev: self.index("prev")?,
                prev_term: self.number("prev_term")?,
                entries: self.entries("entries")?,
                commit: self.index("commit")?,
            }),
            "AppendReply" => {
                let last = self.flag("ok")?.then(|| self.index("last")).transpose()?;
                Body::AppendReply { prev: self.index("prev")?, last }
            }
            _ => return Err(unknown),
        };
        let (from, term) = (self.node, self.number("term")?);
        let wanted = r#"one of "peers""#;
        let to = self.member(&self.get::<String>("to", wanted)?).filter(|to| *to != from);
        let to = to.ok_or_else(|| self.wrong("to", wanted))?;
        let mut line = format!(r#"{{"type":"{kind}","from":"{from}","term":{term}"#);
        for (name, raw) in &self.fields {
            if !["type", "from", "to", "term"].contains(&name.as_str()) {
                // Between tokens, JSON allows a carriage return. Readers of lines do not.
                let (name, value): (Value, _) = (json!(name), raw.get().replace(['\r', '\n'], " "));
                line.push_str(&format!(",{name}:{value}"));
            }
        }
        line.push('}');
        Ok(Message { from, to, term, body, line })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngSeed};

    use super::*;

    const STATE: &str =
        r#""role":"leader","term":2,"voted":"n1","commit":1,"log":[[2,"a"],[2,null]]"#;

    fn read(line: &str) -> Read<Answer> {
        parse(line.as_bytes(), NodeId::new(1).unwrap(), 3)
    }

    fn with(rest: &str) -> String {
        format!("{{{STATE},{rest}}}")
    }

    #[test]
    fn extra_fields_travel_untouched() {
        let extra = r#""hint":{"big":123456789012345678901234567890, "x":1.10,"ä":"\u00e4"}"#;
        let sent = with(&format!(
            r#""send":[{{"to":"n2","ok":true,"type":"VoteReply","term":2,{extra}}}]"#
        ));
        let got = format!(r#"{{"type":"VoteReply","from":"n1","term":2,{extra},"ok":true}}"#);
        assert_eq!(check_answer(sent.as_bytes()), Ok(vec![got]));
    }

    #[test]
    fn the_order_of_receivers_does_not_matter() {
        let vote = |to, ok| format!(r#"{{"to":"{to}","type":"VoteReply","term":2,"ok":{ok}}}"#);
        let sends = |order: [(&'static str, bool); 3]| {
            read(&with(&format!(r#""send":[{}]"#, order.map(|(to, ok)| vote(to, ok)).join(","))))
        };
        let one = sends([("n3", true), ("n2", true), ("n3", false)]).unwrap();
        assert_eq!(one, sends([("n2", true), ("n3", true), ("n3", false)]).unwrap());
        assert_ne!(one, sends([("n2", true), ("n3", false), ("n3", true)]).unwrap());
    }

    #[test]
    fn the_habits_of_runtimes_are_accepted() {
        let plain =
            read(r#"{"role":"follower","term":0,"voted":null,"commit":0,"log":[]}"#).unwrap();
        let go = "\u{feff}{\"role\":\"follower\",\"term\":0,\"voted\":null,\"commit\":0,\"log\":null,\
            \"save\":null,\"send\":null,\"answers\":null,\"reset_timer\":null,\"debug\":[1]}\r";
        assert_eq!(read(go).unwrap(), plain);
    }

    #[test]
    fn each_mistake_names_its_field() {
        let send = |fields: &str| with(&format!(r#""send":[{{{fields}}}]"#));
        for (line, rule, words) in [
            ("got a vote".to_owned(), Rule::StrayPrint, "printed `got a vote`"),
            (String::new(), Rule::StrayPrint, "an empty line"),
            (r#"{"type":"heartbeat"}"#.to_owned(), Rule::StrayPrint, "heartbeat"),
            ("{'type': 'heartbeat'}".to_owned(), Rule::StrayPrint, "heartbeat"),
            ("{".to_owned(), Rule::Malformed, "not one JSON object"),
            ("{'role': 'leader'}".to_owned(), Rule::Malformed, "not one JSON object"),
            (r#"{"role":"leader"}"#.to_owned(), Rule::Malformed, "left \"term\" out"),
            (with(r#""role":"Leader""#), Rule::Malformed, "`\"Leader\"` as \"role\""),
            (with(r#""role":"pre-candidate""#), Rule::Malformed, NO_PRE_VOTE),
            (with(r#""commit":1.0"#), Rule::Malformed, "a whole number"),
            (with(r#""commit":-1"#), Rule::IndexesFromOne, "`-1` as \"commit\""),
            (with(r#""term":9007199254740992"#), Rule::Malformed, "below 2^53"),
            (with(r#""voted":"n4""#), Rule::Malformed, "a node such as"),
            (with(r#""voted":"n01""#), Rule::Malformed, "a node such as"),
            (with(r#""log":[[1,7]]"#), Rule::Malformed, "a text or null"),
            (with(r#""log":[{"term":1}]"#), Rule::Malformed, "a list of entries"),
            (with(r#""resetTimer":true"#), Rule::Malformed, "it is \"reset_timer\""),
            (with(r#""save":{"commit":1}"#), Rule::Malformed, "saved `commit`"),
            (with(r#""send":{}"#), Rule::Malformed, "a list"),
            (with(r#""answers":[{"id":1}]"#), Rule::Malformed, "left \"index\" out"),
            (send(r#""type":"PreVote""#), Rule::Malformed, NO_PRE_VOTE),
            (send(r#""type":"RequestVote""#), Rule::Malformed, "\"VoteReply\""),
            (send(r#""type":"VoteReply","ok":true,"term":1,"to":"n1""#), Rule::Malformed, "peers"),
            (
                send(r#""type":"AppendReply","ok":true"#),
                Rule::Malformed,
                "\"last\" out of its AppendReply",
            ),
        ] {
            let breach = read(&line).unwrap_err();
            assert!(breach.rule == rule && breach.fact.contains(words), "{line}: {breach:?}");
        }
    }

    proptest! {
        #![proptest_config(Config { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() })]

        #[test]
        fn a_changed_answer_is_refused_or_gives_lines_of_json(place in 0..250_usize, byte: u8) {
            let append = r#""type":"Append","to":"n2","term":2,"prev":0,"prev_term":0,"entries":[[2,"a"]],"commit":1"#;
            let mut line = with(&format!(r#""send":[{{{append},"x":[1, 2]}}],"answers":[{{"id":7,"index":1}}]"#)).into_bytes();
            let place = place % line.len();
            line[place] = byte;
            match check_answer(&line) {
                Err(why) => prop_assert!(!why.is_empty()),
                Ok(lines) => for line in lines {
                    prop_assert!(!line.contains(['\r', '\n']));
                    prop_assert_eq!(&serde_json::from_str::<Value>(&line).unwrap()["from"], "n1");
                },
            }
        }
    }
}
