//! `tercet queues` and `tercet queue`.

pub(crate) mod args;
pub(crate) mod guard;
mod work;

use std::time::Duration;

use serde_json::json;
use tercet_client::{QueueHandle, v1};
use tercet_text::show_duration;

use self::args::{NamedQueue, QueueCommand, QueueSettingArgs, QueuesArgs};
use super::groups::{age_text, cell};
use crate::cli::connect::open;
use crate::offline::stored_streams::count;
use crate::output::{self, Failure, change_failure, read_failure};
use crate::topics::args::Place;
use crate::topics::streams::table;

fn handle(queue: &NamedQueue) -> anyhow::Result<QueueHandle> {
    Ok(open(&queue.nodes)?.queue(&queue.name))
}

/// Prints all queues, or one.
pub(crate) async fn list(args: QueuesArgs, json: bool) -> anyhow::Result<u8> {
    let QueuesArgs { name, prefix, topic, nodes } = args;
    if let Some(name) = name {
        return show(&NamedQueue { name, nodes }, json).await;
    }
    let request =
        v1::ListQueuesRequest { prefix: prefix.unwrap_or_default(), topic, ..Default::default() };
    let queues = open(&nodes)?.queues(request).await.map_err(|error| read_failure(&error))?;
    if json {
        output::line(format!(r#"{{"queues":{}}}"#, serde_json::to_string(&queues)?))?;
    } else {
        print_queues(&queues)?;
    }
    Ok(0)
}

fn print_queues(queues: &[v1::QueueInfo]) -> anyhow::Result<()> {
    let row = |queue: &v1::QueueInfo| {
        let [waiting, held, dead, accepted] =
            [queue.waiting, queue.held, queue.dead, queue.accepted].map(|it| it.to_string());
        [
            cell(&queue.name),
            waiting,
            held,
            dead,
            accepted,
            age_text(queue.oldest_age_ms),
            cell(&queue.topics.join(", ")),
        ]
    };
    output::text(table(
        ["queue", "waiting", "held", "dead", "accepted", "oldest", "topics"],
        queues.iter().map(row),
    ))?;
    for queue in queues.iter().filter(|queue| queue.obstacle.is_some()) {
        output::note(&format!("warning: in {}, {}", cell(&queue.name), queue.obstacle()));
    }
    Ok(())
}

async fn show(queue: &NamedQueue, json: bool) -> anyhow::Result<u8> {
    let info = handle(queue)?.info().await.map_err(|error| read_failure(&error))?;
    if json {
        output::line(serde_json::to_string(&info)?)?;
        return Ok(0);
    }
    print_queues(std::slice::from_ref(&info))?;
    let v1::QueueInfo { redelivered, died, lost, partitions, .. } = &info;
    output::text(format!(
        "\n{}\nrepeated deliveries: {redelivered}, died: {died}, deleted before they were done: {lost}\n",
        settings_text(&info)
    ))?;
    let row = |it: &v1::QueuePartition| {
        [
            it.stream.clone(),
            it.waiting.to_string(),
            it.held.to_string(),
            it.oldest_seq.unwrap_or(it.next_seq).to_string(),
            age_text(it.oldest_age_ms),
        ]
    };
    output::text(table(
        ["stream", "waiting", "held", "done before", "oldest job"],
        partitions.iter().map(row),
    ))?;
    Ok(0)
}

fn settings_text(queue: &v1::QueueInfo) -> String {
    let settings = queue.settings.clone().unwrap_or_default();
    let time = |ms| show_duration(Duration::from_millis(ms));
    format!(
        "lease: {}, max deliveries: {}, retry delay: {}, max pending: {}, dead letters: {}",
        time(settings.lease_ms()),
        settings.max_deliveries(),
        time(settings.retry_delay_ms()),
        settings.max_pending(),
        Some(settings.dead_letters()).filter(|topic| !topic.is_empty()).unwrap_or("none"),
    )
}

fn settings_of(args: QueueSettingArgs) -> v1::QueueSettings {
    let ms = |time: Duration| time.as_millis().try_into().unwrap_or(u64::MAX);
    v1::QueueSettings {
        lease_ms: args.lease.map(ms),
        max_deliveries: args.max_deliveries,
        retry_delay_ms: args.retry_delay.map(ms),
        max_pending: args.max_pending,
        dead_letters: args
            .dead_letters
            .map(|it| if it.eq_ignore_ascii_case("none") { String::new() } else { it }),
    }
}

fn start_of(place: Place) -> Result<v1::QueueStart, Failure> {
    Ok(match place {
        Place::First => v1::QueueStart::default(),
        Place::End => v1::QueueStart { end: true, since_ms: None },
        Place::Since(time_ms) => v1::QueueStart { end: false, since_ms: Some(time_ms) },
        Place::Seq(_) => {
            return Err(Failure::new(
                2,
                "a number is a place in one partition: give first, end or a time",
            ));
        }
    })
}

/// Runs a subcommand of `tercet queue`.
#[expect(clippy::wildcard_enum_match_arm, reason = "only two commands retire dead letters")]
pub(crate) async fn run(command: QueueCommand, json: bool) -> anyhow::Result<u8> {
    let before = match &command {
        QueueCommand::Set { queue, .. } | QueueCommand::Reset { queue, .. } => {
            handle(queue)?.info().await.ok()
        }
        _ => None,
    };
    let (changed, queue, state) = match command {
        QueueCommand::Work(args) => return work::run(args).await,
        QueueCommand::Show(queue) => return show(&queue, json).await,
        QueueCommand::Retry(queue) => return retry(&queue, json).await,
        QueueCommand::Create { queue, topic, from, settings } => {
            let new = v1::NewQueue {
                topic,
                settings: Some(settings_of(settings)),
                start: Some(start_of(from)?),
            };
            (handle(&queue)?.create_with(new).await, queue, "exists")
        }
        QueueCommand::Set { queue, settings } => {
            (handle(&queue)?.configure(settings_of(settings)).await, queue, "is changed")
        }
        QueueCommand::Reset { queue, to } => {
            (handle(&queue)?.reset(start_of(to)?).await, queue, "is reset")
        }
        QueueCommand::Delete(queue) => (handle(&queue)?.delete().await, queue, "is deleted"),
    };
    changed.map_err(|error| change_failure(&error))?;
    let info = handle(&queue)?.info().await.ok();
    if let Some((before, after)) = before.zip(info.as_ref())
        && after.dead < before.dead
        && let Some(topic) =
            before.settings.and_then(|it| it.dead_letters).filter(|it| !it.is_empty())
    {
        let letters = count(before.dead - after.dead, "dead letter");
        output::note(&format!("warning: {letters} can no longer be retried: read them in {topic}"));
    }
    if json {
        output::line(json!({ "queue": queue.name }).to_string())?;
        return Ok(0);
    }
    let facts = info
        .as_ref()
        .map(|it| format!(", with {} ({})", count(it.waiting, "waiting job"), settings_text(it)));
    output::text(format!("the queue {} {state}{}", cell(&queue.name), facts.unwrap_or_default()))?;
    if let Some(topic) =
        info.filter(|it| it.partitions.is_empty()).and_then(|mut it| it.topics.pop())
    {
        output::note(&format!(
            "note: the topic {topic} does not exist yet: its first append creates it"
        ));
    }
    Ok(0)
}

async fn retry(queue: &NamedQueue, json: bool) -> anyhow::Result<u8> {
    let done = handle(queue)?.retry_dead_letters().await.map_err(|error| change_failure(&error))?;
    if json {
        output::line(serde_json::to_string(&done)?)?;
    } else {
        output::text(format!("retried {}", count(done.retried, "dead letter")))?;
    }
    if done.skipped > 0 {
        output::note(&format!(
            "warning: skipped {}: their topic was deleted, or it has lost their records and they have no copy",
            count(done.skipped, "dead letter")
        ));
    }
    let info = handle(queue)?.info().await.unwrap_or_default();
    if let Some(why) = info.obstacle {
        output::note(&format!("warning: {why}"));
    } else if info.dead > 0 && !done.more {
        output::note(&format!(
            "warning: the queue still has {}, whose letters came too late for this retry: repeat it",
            count(info.dead, "dead job")
        ));
    }
    if done.more {
        return Err(Failure::new(
            1,
            "the queue has no room for the others: repeat this when its workers have finished some",
        )
        .into());
    }
    Ok(0)
}
