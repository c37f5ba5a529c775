//! `tercet groups` and `tercet group`. Their tables have Kafka's offsets, which are sequence numbers minus 1.

pub(crate) mod args;
mod skip;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;
use tercet_client::v1::reset_group_request::To;
use tercet_client::{ApiError, Client, Reason, StreamHandle, v1};
use tercet_text::{shortened, show_duration, visible};

use self::args::{DeleteGroupsArgs, GroupCommand, GroupOrder, GroupsArgs, ResetArgs};
use crate::cli::connect::open;
use crate::offline::stored_streams::count;
use crate::output::{self, Failure, change_failure, read_failure};
use crate::topics::args::Place;
use crate::topics::streams::{has_part, table};

/// The most topics that a row of the list names.
const TOPICS_SHOWN: usize = 3;

/// Prints all groups, or one with its members and offsets.
pub(crate) async fn show(args: GroupsArgs, json: bool) -> anyhow::Result<u8> {
    let GroupsArgs { name, prefix, contains, sort, topic, nodes } = args;
    let client = open(&nodes)?;
    let Some(name) = name else {
        let mut groups = list(&client, prefix.clone(), topic.clone()).await?;
        if groups.iter().any(has_unknown_lag)
            && let Some(leader) = client_of_leader(&client).await
        {
            groups = list(&leader, prefix, topic).await.unwrap_or(groups);
        }
        groups.retain(|group| has_part(&group.name, contains.as_deref()));
        match sort {
            GroupOrder::Name => {}
            GroupOrder::Lag => groups.sort_by_key(|group| Reverse(group.lag)),
            GroupOrder::Age => groups.sort_by_key(|group| Reverse(group.lag_age_ms)),
        }
        if json {
            output::line(format!(r#"{{"groups":{}}}"#, serde_json::to_string(&groups)?))?;
        } else {
            output::text(groups_table(&groups))?;
        }
        return Ok(0);
    };
    let group = describe(&client, &name).await.map_err(|error| read_failure(&error))?;
    if json {
        output::line(serde_json::to_string(&group)?)?;
        return Ok(0);
    }
    output::text(groups_table(std::slice::from_ref(&group)))?;
    if !group.members.is_empty() {
        output::text(format!("\n{}", members_table(&group)))?;
    }
    if group.group_protocol == "consumer" && !group.members.is_empty() {
        output::text(format!("\n{}", consumers_table(&group)))?;
    }
    if !group.offsets.is_empty() {
        output::text(format!("\n{}", offsets_table(&group)))?;
    }
    Ok(0)
}

/// Returns whether only the leader may know where a group is: Kafka's clients fetch from there.
fn has_unknown_lag(group: &v1::GroupInfo) -> bool {
    group.kafka && (group.offsets.is_empty() || group.offsets.iter().any(is_unknown))
}

/// Returns whether a partition has records, and nothing says how many of them its group has read.
const fn is_unknown(offset: &v1::GroupOffset) -> bool {
    offset.lag.is_none() && offset.end_seq > offset.first_seq
}

/// Returns a client of the leader alone, if the access may ask who that is.
pub(crate) async fn client_of_leader(client: &Client) -> Option<Client> {
    let members = client.clients_of_members().await.ok()?;
    let leaders = members.into_iter().filter_map(|((_, status), client)| {
        let status = status.ok().filter(|status| status.role == "leader")?;
        Some((status.term, client))
    });
    leaders.max_by_key(|(term, _)| *term).map(|(_, client)| client)
}

/// Describes a group, by the leader if another node knows too little.
pub(crate) async fn describe(client: &Client, name: &str) -> Result<v1::GroupInfo, ApiError> {
    let group = client.group(name).await?;
    if has_unknown_lag(&group)
        && let Some(leader) = client_of_leader(client).await
    {
        return Ok(leader.group(name).await.unwrap_or(group));
    }
    Ok(group)
}

async fn list(
    client: &Client,
    prefix: Option<String>,
    topic: Option<String>,
) -> anyhow::Result<Vec<v1::GroupInfo>> {
    let prefix = prefix.unwrap_or_default();
    let request = v1::ListGroupsRequest { prefix, topic, ..Default::default() };
    client.groups(request).await.map_err(|error| read_failure(&error))
}

/// Returns a text of a user as a cell.
pub(crate) fn cell(text: &str) -> String {
    if text.is_empty() { "-".to_owned() } else { visible(&shortened(text)).into_owned() }
}

fn or_dash(number: Option<u64>) -> String {
    number.map_or_else(|| "-".to_owned(), |number| number.to_string())
}

fn groups_table(groups: &[v1::GroupInfo]) -> String {
    let row = |group: &v1::GroupInfo| {
        let topics: BTreeSet<&str> = group.offsets.iter().map(|it| &*it.topic).collect();
        let mut shown: Vec<String> = topics.iter().take(TOPICS_SHOWN).map(|it| cell(it)).collect();
        shown.extend(
            (topics.len() > TOPICS_SHOWN)
                .then(|| format!("and {} more", topics.len() - TOPICS_SHOWN)),
        );
        let idle = group.idle_ms.filter(|_| group.members.is_empty());
        [
            cell(&group.name),
            if group.kafka || group.state == "Unknown" {
                group.state.clone()
            } else {
                "-".to_owned()
            },
            or_dash(group.kafka.then_some(group.members.len() as u64)),
            lag_text(group),
            age_text(group.lag_age_ms),
            age_text(idle),
            if shown.is_empty() { "-".to_owned() } else { shown.join(", ") },
        ]
    };
    table(["group", "state", "members", "lag", "lag age", "idle", "topics"], groups.iter().map(row))
}

/// Returns the lag, and says so if that leaves out partitions with records, in which there is no offset.
fn lag_text(group: &v1::GroupInfo) -> String {
    let stored = group.offsets.iter().filter(|it| it.lag.is_some()).count();
    match (stored, group.offsets.iter().any(is_unknown)) {
        (0, false) => "-".to_owned(),
        // Its members may be stuck on the first record, or have begun at the end.
        (0, true) => "unknown (no offset)".to_owned(),
        (_, false) => group.lag.to_string(),
        (_, true) => format!("{} (in {stored} of {} partitions)", group.lag, group.offsets.len()),
    }
}

/// Returns a time, rounded down to its largest unit.
pub(crate) fn age_text(ms: Option<u64>) -> String {
    let Some(ms) = ms else { return "-".to_owned() };
    let seconds = ms / 1000;
    let unit = [86_400, 3600, 60].into_iter().find(|unit| seconds >= *unit).unwrap_or(1);
    show_duration(Duration::from_secs(seconds - seconds % unit))
}

fn members_table(group: &v1::GroupInfo) -> String {
    let row = |(number, member): (usize, &v1::GroupMember)| {
        [
            number.to_string(),
            cell(&member.client_id),
            member.host.clone(),
            member.streams.len().to_string(),
            cell(&member.id),
        ]
    };
    table(["member", "client", "host", "partitions", "id"], (1..).zip(&group.members).map(row))
}

/// Returns what only a group of the consumer protocol has.
fn consumers_table(group: &v1::GroupInfo) -> String {
    let row = |(number, member): (usize, &v1::GroupMember)| {
        [
            number.to_string(),
            member.group_protocol.clone(),
            if member.epoch() < 0 { "closed".to_owned() } else { member.epoch().to_string() },
            cell(member.instance()),
            cell(member.pattern()),
        ]
    };
    let members = table(
        ["member", "protocol", "epoch", "instance", "pattern"],
        (1..).zip(&group.members).map(row),
    );
    format!("group epoch {}, assignor {}\n{members}", group.generation, group.protocol)
}

fn offsets_table(group: &v1::GroupInfo) -> String {
    let row = |offset: &v1::GroupOffset| {
        let member = group.members.iter().position(|it| Some(&it.id) == offset.member.as_ref());
        let remark = match (offset.next_seq, offset.began_seq) {
            (Some(seq), _) if seq < offset.first_seq => " (trimmed)".to_owned(),
            (None, Some(seq)) => format!(" (began at {})", seq - 1),
            _ => String::new(),
        };
        [
            offset.topic.clone(),
            offset.partition.to_string(),
            or_dash(offset.next_seq.map(|seq| seq - 1)) + &remark,
            (offset.end_seq - 1).to_string(),
            or_dash(offset.lag),
            age_text(offset.lag_age_ms),
            or_dash(member.map(|at| at as u64 + 1)),
        ]
    };
    let header = ["topic", "partition", "offset", "end offset", "lag", "lag age", "member"];
    table(header, group.offsets.iter().map(row))
}

/// Resets or deletes groups.
pub(crate) async fn change(command: GroupCommand, json: bool) -> anyhow::Result<u8> {
    match command {
        GroupCommand::Reset(args) => reset(args, json).await,
        GroupCommand::Skip(args) => skip::run(args, json).await,
        GroupCommand::Delete(args) => delete(args, json).await,
    }
}

async fn reset(args: ResetArgs, json: bool) -> anyhow::Result<u8> {
    let ResetArgs { name: group, to, topic, partition, offset, dry_run, nodes } = args;
    let record = partition.zip(offset).map(|(partition, seq)| v1::PartitionSeq {
        partition,
        seq,
        stream_id: None,
    });
    let to = match to {
        None => None,
        Some(Place::First) => Some(To::First(true)),
        Some(Place::End) => Some(To::End(true)),
        Some(Place::Since(time_ms)) => Some(To::SinceMs(time_ms)),
        Some(Place::Seq(_)) => {
            let why = "a number is a place in one partition: give first, end or a time, or \
                       --topic NAME --partition N --offset OFFSET";
            return Err(Failure::new(2, why).into());
        }
    };
    let request =
        v1::ResetGroupRequest { group: group.clone(), topic, to, dry_run, record, skip: false };
    let client = open(&nodes)?;
    let offsets = client.reset_group(request).await.map_err(|error| change_failure(&error))?;
    if json {
        output::line(
            json!({ "group": group, "offsets": offsets, "dry_run": dry_run }).to_string(),
        )?;
        return Ok(0);
    }
    let row = |moved: &v1::MovedOffset| {
        let (old, new) = (or_dash(moved.old_seq.map(|seq| seq - 1)), moved.next_seq - 1);
        [moved.topic.clone(), moved.partition.to_string(), old, new.to_string()]
    };
    output::text(table(
        ["topic", "partition", "old offset", "new offset"],
        offsets.iter().map(row),
    ))?;
    let (verb, partitions) = (if dry_run { "would reset" } else { "reset" }, offsets.len() as u64);
    output::note(&format!("{verb} {} in {}", cell(&group), count(partitions, "partition")));
    if offsets.iter().all(|moved| moved.old_seq.is_none()) {
        output::note("note: it had no offset there before");
    } else if !dry_run {
        note_restart(&client, &group).await;
    }
    Ok(0)
}

/// A consumer outside of Kafka's groups may be running, though it has no members.
pub(crate) async fn note_restart(client: &Client, group: &str) {
    if client.group(group).await.is_ok_and(|group| !group.kafka) {
        output::note(
            "note: if it is running, restart it: it notices a reset only at its next commit",
        );
    }
}

fn has_records(offset: &v1::GroupOffset) -> bool {
    offset.next_seq.is_some() && offset.first_seq < offset.end_seq
}

async fn delete(args: DeleteGroupsArgs, json: bool) -> anyhow::Result<u8> {
    let DeleteGroupsArgs { mut names, idle, prefix, dry_run, nodes } = args;
    let client = open(&nodes)?;
    let mut consumers = 0;
    let mut spared = 0;
    let is_named = prefix.is_some();
    let idle = idle.or(is_named.then_some(Duration::ZERO));
    if let Some(idle) = idle {
        for group in list(&client, prefix, None).await? {
            let so_far = Duration::from_millis(group.idle_ms.unwrap_or(0));
            match (group.state == "Empty" && so_far >= idle, group.kafka) {
                (true, true) if !is_named && group.offsets.iter().any(has_records) => spared += 1,
                (true, true) => names.push(group.name),
                // Without members, a consumer that waits for records looks like one that is gone.
                (true, false) => consumers += 1,
                (false, _) => {}
            }
        }
    }
    let (mut deleted, mut failure) = (Vec::new(), None);
    let mut names = names.into_iter();
    for name in names.by_ref() {
        let result = if dry_run {
            Ok(())
        } else {
            client.delete_group(&name, idle.unwrap_or_default()).await
        };
        match result {
            Ok(()) if json => deleted.push(name),
            Ok(()) => {
                output::text(visible(&name))?;
                deleted.push(name);
            }
            // It is in use again, or gone.
            Err(error)
                if idle.is_some()
                    && matches!(error.reason, Reason::Conflict | Reason::NotFound) => {}
            Err(error) => {
                failure =
                    Some(change_failure(&error).context(format!("{} is not deleted", cell(&name))));
                break;
            }
        }
    }
    if let Some(next) = names.next() {
        output::note(&format!("note: the groups from {} on were not tried", cell(&next)));
    }
    if spared > 0 {
        output::note(&format!(
            "kept {} whose records remain: name those that are gone, or give --prefix",
            count(spared, "idle group")
        ));
    }
    if consumers > 0 {
        output::note(&format!(
            "note: this leaves {} outside of Kafka groups, which may still be running: name them, or use \
             `tercet consumer prune`",
            count(consumers, "idle consumer")
        ));
    }
    if json {
        output::line(json!({ "groups": deleted, "dry_run": dry_run }).to_string())?;
    } else if failure.is_none() {
        let verb = if dry_run { "would delete" } else { "deleted" };
        output::note(&format!("{verb} {}", count(deleted.len() as u64, "group")));
    }
    failure.map_or(Ok(0), Err)
}

/// Checks that no member of a group with this name reads the topic of a stream. If the cluster cannot say, it passes.
pub(crate) async fn check_no_members(stream: &StreamHandle, name: &str) -> Result<(), String> {
    let topic = stream.name().split(':').next().unwrap_or_default();
    let members = stream.client().group(name).await.map(|group| group.members).unwrap_or_default();
    if members.iter().flat_map(|member| &member.topics).all(|other| other != topic) {
        return Ok(());
    }
    Err(format!(
        "{} is a Kafka group whose members read {topic}, and they keep their own offsets: stop them first \
         (`tercet groups {}` shows them), or use another name",
        cell(name),
        shell_word(name)
    ))
}

/// Returns the name of a consumer as a user must type it.
pub(crate) fn shell_word(name: &str) -> String {
    let is_simple = name.parse().is_ok_and(|name: tercet_streams::ConsumerName| name.is_simple());
    if is_simple { name.to_owned() } else { format!("'{}'", name.replace('\'', r"'\''")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lag_says_which_partitions_with_records_it_leaves_out() {
        let text = |offsets: &[(Option<u64>, u64)]| {
            let offset = |&(lag, end_seq)| v1::GroupOffset {
                lag,
                first_seq: 1,
                end_seq,
                ..Default::default()
            };
            let offsets = offsets.iter().map(offset).collect();
            lag_text(&v1::GroupInfo { lag: 3, offsets, ..Default::default() })
        };
        assert_eq!(text(&[(None, 1)]), "-");
        assert_eq!(text(&[(None, 1), (None, 4)]), "unknown (no offset)");
        assert_eq!(text(&[(None, 1), (Some(3), 4)]), "3");
        assert_eq!(text(&[(None, 4), (Some(3), 4)]), "3 (in 1 of 2 partitions)");
    }
}
