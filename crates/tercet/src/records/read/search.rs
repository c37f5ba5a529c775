//! `tercet get` and `tercet search`. The nodes search in steps, and these commands go on to the end. Like `grep`, they
//! exit with 1 if a finished search has found nothing.

use indicatif::ProgressBar;
use tercet_client::v1::search_request::What;
use tercet_client::{ApiError, Client, Reason, v1};
use tercet_lines::{Fields, Form, Forms, TopicPartition};
use tercet_text::{parse_hex, shortened, show_time};

use super::format::Format;
use crate::cli::connect::open;
use crate::offline::stored_streams::count;
use crate::output::{self, Failure, read_failure};
use crate::records::search_args::{GetArgs, KeyForm, SearchArgs, Searched};

/// The most matches that a step is asked for.
const STEP_MATCHES: u64 = 1000;

struct Search {
    client: Client,
    request: v1::SearchRequest,
    /// The last step, without its matches.
    last: v1::SearchResponse,
    bar: ProgressBar,
}

impl Search {
    fn begin(args: &Searched, what: What) -> anyhow::Result<Self> {
        let stream = args.topic.rsplit_once(':').filter(|_| args.partition.is_none());
        let (topic, partition) = match stream.map(|(topic, number)| (topic, number.parse())) {
            Some((topic, Ok(number))) => (topic.to_owned(), Some(number)),
            _ => (args.topic.clone(), args.partition),
        };
        let mut request =
            v1::SearchRequest { topic, partition, what: Some(what), ..Default::default() };
        if args.local {
            request.set_consistency(v1::Consistency::Local);
        }
        let (client, bar) = (open(&args.nodes)?, output::progress(0, "searching"));
        Ok(Self { client, request, last: v1::SearchResponse::default(), bar })
    }

    /// Returns the matches of the next step, or `None` at the end.
    async fn step(&mut self) -> anyhow::Result<Option<Vec<v1::SearchMatch>>> {
        if self.last.finished {
            return Ok(None);
        }
        let step = self.client.search_step(&mut self.request).await;
        self.last = step.map_err(|error| match self.last.searched {
            0 => step_failure(&error),
            searched => step_failure(&error)
                .context(format!("the search has ended after {searched} of {}", self.last.total)),
        })?;
        // A node before release 0.5.0 does not wait for the transaction.
        if self.last.held_back > 0 && self.request.consistency() != v1::Consistency::Local {
            let why = "an open transaction hides records from this search: try again, or see tercet transactions. \
                       --local searches those before it";
            return Err(Failure::new(3, why).into());
        }
        if !self.last.finished {
            self.bar.set_length(self.last.total);
            self.bar.set_position(self.last.searched);
        }
        Ok(Some(std::mem::take(&mut self.last.matches)))
    }

    /// Returns the number of the topic's partitions for a line of JSON, if that is known.
    async fn partition_count(&self, json: bool) -> Option<u32> {
        let topic = json.then(|| self.client.stream(&self.request.topic))?;
        topic.partition_count().await.ok().filter(|count| *count > 0)
    }

    /// Says what a local search could not see. Returns the name of what it has searched.
    fn end(self) -> String {
        self.bar.finish_and_clear();
        if self.last.held_back > 0 {
            output::note(&format!(
                "warning: an open transaction hides the last {} from readers, and from this search: see \
                 tercet transactions",
                count(self.last.held_back, "record")
            ));
        }
        let topic = self.request.topic;
        self.request
            .partition
            .map_or(topic.clone(), |number| format!("partition {number} of {topic}"))
    }
}

fn key_of(text: &str, form: KeyForm) -> Result<What, Failure> {
    let key = match form {
        KeyForm::Text => Ok(What::Key(text.to_owned().into())),
        KeyForm::Hex => {
            parse_hex(text.trim().trim_start_matches("0x")).map(|it| What::Key(it.into()))
        }
        KeyForm::Number => (text.trim().parse())
            .map(What::KeyNumber)
            .map_err(|_| "that is no whole number of up to 8 bytes".to_owned()),
    };
    key.map_err(|why| Failure::new(2, format!("the key {:?}: {why}", shortened(text))))
}

/// A search that has not ended must not have the exit code of one that has found nothing.
fn step_failure(error: &ApiError) -> anyhow::Error {
    if error.is_behind_transaction() {
        return super::held_back(error);
    }
    if !matches!(error.reason, Reason::Deadline | Reason::NoLeader) {
        return read_failure(error);
    }
    let why = format!("{}: see tercet explain; --local needs no leader", read_failure(error));
    Failure::new(3, why).into()
}

const fn forms_of(args: &Searched) -> Forms {
    let key_as = match args.key_as {
        KeyForm::Text => Form::Text,
        KeyForm::Hex => Form::Hex,
        KeyForm::Number => Form::Number,
    };
    Forms { key_as: Some(key_as), value_as: args.value_as }
}

/// Prints the latest value of a key.
pub(crate) async fn get(GetArgs { searched, key }: GetArgs, json: bool) -> anyhow::Result<u8> {
    let mut search = Search::begin(&searched, key_of(&key, searched.key_as)?)?;
    search.request.latest = true;
    let mut latest = None;
    while let Some(mut matches) = search.step().await? {
        latest = matches.pop().or(latest);
    }
    let partition_count = search.partition_count(json).await;
    let (place, key) = (search.end(), shortened(&key));
    let Some(v1::SearchMatch { partition, record: Some(record), .. }) = latest else {
        let hint =
            if key.contains('\\') { ": escapes are not resolved, so try --key-as hex" } else { "" };
        return Err(
            Failure::new(1, format!("{place} has no record with the key {key:?}{hint}")).into()
        );
    };
    if record.value.is_none() {
        let why = format!(
            "the key {key:?} was deleted at {}, by the tombstone at offset {} of partition {partition}",
            show_time(record.time_ms),
            record.seq - 1
        );
        return Err(Failure::new(1, why).into());
    }
    let forms = Forms { key_as: None, ..forms_of(&searched) };
    let (format, mut line) = (Format::new(json, false, forms), Vec::new());
    let partition = TopicPartition { number: partition, count: partition_count };
    format.of_lines.add_page(&[record], Fields::OfPartition(partition), &mut line);
    Ok(format.print(&line).map(|()| 0)?)
}

/// Prints the records that match, each with its place.
pub(crate) async fn search(args: SearchArgs, json: bool) -> anyhow::Result<u8> {
    let SearchArgs { searched, text, key, limit } = args;
    let what = match key {
        Some(key) => key_of(&key, searched.key_as)?,
        None => What::Text(text.expect("the parser wants one of the two")),
    };
    let mut forms = forms_of(&searched);
    // JSON has a key that is text already.
    forms.key_as.take_if(|form| json && *form == Form::Text);
    let (mut search, format) = (Search::begin(&searched, what)?, Format::new(json, true, forms));
    let (limit, mut found, mut has_headers) = (limit.unwrap_or(u64::MAX), 0, false);
    let partition_count = search.partition_count(json).await;
    while found < limit {
        search.request.limit = (limit - found).min(STEP_MATCHES).try_into().expect("it is small");
        let Some(matches) = search.step().await? else { break };
        let mut lines = Vec::new();
        for v1::SearchMatch { partition, record, .. } in matches {
            let record = record.unwrap_or_default();
            has_headers |= !record.headers.is_empty();
            if !json {
                let (offset, time) = (record.seq.saturating_sub(1), show_time(record.time_ms));
                lines.extend(format!("partition {partition}\toffset {offset}\t{time}\t").bytes());
            }
            let partition = TopicPartition { number: partition, count: partition_count };
            format.of_lines.add_page(&[record], Fields::OfPartition(partition), &mut lines);
            found += 1;
        }
        if !lines.is_empty() {
            search.bar.suspend(|| format.print(&lines))?;
        }
    }
    let is_finished = search.last.finished;
    let hides_headers = has_headers && !json && matches!(search.request.what, Some(What::Text(_)));
    let is_decoded =
        [forms.key_as, forms.value_as].into_iter().flatten().any(|form| form != Form::Text);
    let remark = match search.request.what {
        Some(What::Text(_)) if is_decoded => {
            ": a text is sought in the stored bytes, not in what is printed"
        }
        _ => "",
    };
    let place = search.end();
    if found == 0 {
        return Err(Failure::new(1, format!("no record of {place} matches{remark}")).into());
    }
    if hides_headers {
        output::note("note: the text may be in a header: --json prints those");
    }
    if !is_finished {
        output::note("note: --limit has ended the search, so more records may match");
    }
    Ok(0)
}
