//! Creates, configures, resets and deletes queues. The route has checked the right to operate,
//! which holds for all streams that the client may read.
//!
//! Each change is checked against a view of the catalog, and becomes one atomic request. A queue
//! has a *cursor* in each partition: the first record that has not become a job yet. A creation and
//! a reset set the cursors.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use tercet_client::v1::change_queue_request::Change;
use tercet_client::{ApiError, Reason, v1};
use tercet_streams::{
    Action, ConsumerName, NAME_BYTES_MAX, Name, Operation, PENDING_MAX, QueueAction, QueueSettings,
    SettingChanges, SettingsReach, Start, StreamInfo,
};

use super::{LEASE_MIN, queue_name, time_of};
use crate::command::steps::name_of;
use crate::command::{CatalogView, ReadSource, Submission, invalid, quoted};
use crate::security::Right;
use crate::service::groups::resets::check_start_time;
use crate::service::groups::rights_of;
use crate::service::warnings::warn;
use crate::service::{Context, Cursor, Mode};

const DELIVERIES_MAX: u32 = 10_000;

impl Context {
    /// Changes a queue. `submission_of` gives the operations the name of their request.
    pub(crate) async fn change_queue(
        &self,
        (queue, change): (&str, Option<Change>),
        deadline: Instant,
        submission_of: &(dyn Fn(Vec<Operation>) -> Result<Submission, ApiError> + Sync),
    ) -> Result<v1::ChangeQueueResponse, ApiError> {
        let name = queue_name(queue)?;
        self.allow_group(name.as_str())?;
        let is_linearizable = true;
        let view = self.node.view(is_linearizable, deadline).await?;
        let step = |action| Operation::of_queue(&name, action);
        let prefixes = rights_of(self.principal()?).prefixes;
        // This operation fails if the queue has share consumers. With `deletes`, it deletes it.
        let require_idle = |deletes| {
            let action = Action::RequireIdle {
                group: name.clone(),
                idle: Duration::ZERO,
                deletes,
                prefixes,
            };
            Operation::new(Name::default_stream(), action)
        };
        if matches!(change, Some(Change::Reset(_) | Change::Delete(true))) {
            self.check_no_share_consumers(&view, queue, &name)?;
        }
        let (verb, operations) = match change {
            Some(Change::Create(new)) => {
                ("create", vec![step(self.creation(&view, &name, new, deadline).await?)])
            }
            Some(Change::Configure(settings)) => {
                ("change the settings of", vec![step(self.configuration(&view, &name, settings)?)])
            }
            Some(Change::Reset(start)) => {
                let streams = self.find_queue(&view, &name)?.streams();
                let cursors = self.cursors(streams, start, deadline).await?;
                let cursors = cursors.into_iter().map(|(id, seq)| (id, Some(seq))).collect();
                let deletes = false;
                ("reset", vec![require_idle(deletes), step(QueueAction::Reset(cursors))])
            }
            Some(Change::Delete(true)) => {
                // Only the leader may say that it is missing, because this may repeat a deletion.
                if view.catalog.queue(queue).is_some() {
                    self.find_queue(&view, &name)?;
                }
                let deletes = true;
                // The empty change of settings fails if the name is that of a group.
                ("delete", vec![step(QueueAction::Configure(Vec::new())), require_idle(deletes)])
            }
            Some(Change::Delete(false)) | None => {
                return Err(invalid("say what to change: create, configure, reset or delete"));
            }
        };
        drop(view);
        let submission = submission_of(operations)?;
        let request = self.submit(submission, self.node.budget.nothing(), Instant::now());
        self.node.operate(format!("{verb} the queue {}", quoted(queue)), request).await?;
        Ok(v1::ChangeQueueResponse {})
    }

    /// Refuses while Kafka's share consumers work on a queue. `given` is its name as the client
    /// wrote it.
    fn check_no_share_consumers(
        &self,
        view: &CatalogView,
        given: &str,
        name: &ConsumerName,
    ) -> Result<(), ApiError> {
        let members = view.catalog.consumer(given).and_then(|consumer| consumer.group()?.members);
        if members.is_none() {
            return Ok(());
        }
        // A client that cannot see the queue must not learn of its consumers.
        self.find_queue(view, name)?;
        let why = "Kafka's share consumers work on the queue (tercet groups NAME): stop them \
                   first. One that was killed stays until its session timeout";
        Err(ApiError::new(Reason::Conflict, why))
    }

    /// Checks new settings of a queue, and returns the step that stores them.
    fn configuration(
        &self,
        view: &CatalogView,
        name: &ConsumerName,
        settings: v1::QueueSettings,
    ) -> Result<QueueAction, ApiError> {
        let queue = self.find_queue(view, name)?;
        let mut changes = self.setting_changes(settings, &queue.topics())?;
        if changes.is_empty() {
            return Err(invalid("say which setting to change"));
        }
        // Without a topic of its own, the settings apply to those that the client may read.
        if queue.settings().topic.is_none() {
            changes.push(self.change_of_reach(queue.stored_settings())?);
        }
        Ok(QueueAction::Configure(changes))
    }

    /// Checks a new queue, and returns the step that creates it.
    async fn creation(
        &self,
        view: &CatalogView,
        name: &ConsumerName,
        v1::NewQueue { topic, settings, start }: v1::NewQueue,
        deadline: Instant,
    ) -> Result<QueueAction, ApiError> {
        // The name is stored in each step of each job, so it must be short.
        if name.as_str().len() > NAME_BYTES_MAX {
            return Err(invalid(format!("the name of a queue has at most {NAME_BYTES_MAX} bytes")));
        }
        if let Some((whole, _)) = topic.split_once(':') {
            let why = format!(
                "a queue takes the jobs of all partitions: name the topic {}",
                quoted(whole)
            );
            return Err(invalid(why));
        }
        self.allow(Right::Operate, &name_of("topic", &topic)?)?;
        self.check_name_is_free(view, name)?;
        let mut settings = settings.unwrap_or_default();
        settings.dead_letters.get_or_insert_with(|| format!("{topic}.dead"));
        let mut changes = self.setting_changes(settings, &BTreeSet::from([&*topic]))?;
        let fixed = [
            (QueueSettings::TOPIC, &*topic),
            (QueueSettings::ISOLATION, "read_committed"),
            (QueueSettings::START, "earliest"),
        ];
        changes.extend(fixed.map(|(name, value)| (name.to_owned(), Some(value.to_owned()))));
        let streams = view.catalog.partitions_of(&topic);
        if streams.is_empty() {
            warn(format!("the topic {topic} does not exist yet: its first append creates it"));
        }
        let cursors = self.cursors(streams, start.unwrap_or_default(), deadline).await?;
        Ok(QueueAction::Create(changes, cursors))
    }

    /// Checks that a new queue takes neither the name nor the settings of a client that may read
    /// other topics.
    fn check_name_is_free(&self, view: &CatalogView, name: &ConsumerName) -> Result<(), ApiError> {
        let prefixes = rights_of(self.principal()?).prefixes;
        let queue = view.catalog.queue(name.as_str());
        let group = view.catalog.consumer(name.as_str()).and_then(|consumer| consumer.group());
        let is_hidden = queue.is_some_and(|queue| !queue.is_visible_to(&prefixes));
        let has_foreign_settings =
            group.is_some_and(|group| !SettingsReach::of(&group.settings).is_within(&prefixes));
        if is_hidden || has_foreign_settings {
            let name = quoted(name.as_str());
            let why = format!("a client with other prefixes uses the name {name}: choose another");
            return Err(ApiError::new(Reason::Exists, why));
        }
        Ok(())
    }

    /// Checks the settings of a queue with these topics, and returns them as they are stored.
    fn setting_changes(
        &self,
        settings: v1::QueueSettings,
        topics: &BTreeSet<&str>,
    ) -> Result<SettingChanges, ApiError> {
        let v1::QueueSettings {
            lease_ms,
            max_deliveries,
            retry_delay_ms,
            max_pending,
            dead_letters,
        } = settings;
        time_of("lease", lease_ms, LEASE_MIN)?;
        time_of("delay", retry_delay_ms, Duration::ZERO)?;
        let count = |what, count: Option<u32>, most| match count {
            Some(count) if !(1..=most).contains(&count) => {
                Err(invalid(format!("the limit of {what} is 1 to {most}")))
            }
            _ => Ok(count.map(u64::from)),
        };
        let numbers = [
            (QueueSettings::LEASE, lease_ms),
            (QueueSettings::RETRY_DELAY, retry_delay_ms),
            (QueueSettings::DELIVERIES, count("deliveries", max_deliveries, DELIVERIES_MAX)?),
            (QueueSettings::PENDING, count("pending jobs", max_pending, PENDING_MAX)?),
        ];
        let mut changes = Vec::new();
        for (name, number) in numbers {
            if let Some(number) = number {
                changes.push((name.to_owned(), Some(number.to_string())));
            }
        }

        let Some(target) = dead_letters else { return Ok(changes) };
        // An empty name turns dead letters off.
        let target = if target.is_empty() { None } else { Some(target) };
        if let Some(target) = &target {
            self.allow(Right::Append, &name_of("topic for dead letters", target)?)?;
            if topics.contains(&**target) {
                return Err(invalid(format!(
                    "dead letters in {target} would be jobs again: name another topic"
                )));
            }
        }
        changes.push((QueueSettings::COPIES.to_owned(), target.as_ref().map(|_| true.to_string())));
        changes.push((QueueSettings::DEAD_LETTERS.to_owned(), target));
        Ok(changes)
    }

    /// Returns the id of each stream, with its record at `start`.
    pub(crate) async fn cursors(
        &self,
        streams: Vec<StreamInfo>,
        start: v1::QueueStart,
        deadline: Instant,
    ) -> Result<Vec<(u64, u64)>, ApiError> {
        if start.end && start.since_ms.is_some() {
            return Err(invalid("a queue begins at the end or at a time: give only one"));
        }
        if let Some(time_ms) = start.since_ms {
            check_start_time(time_ms)?;
        }
        let mut cursors = Vec::new();
        for stream in streams {
            let seq = match start.since_ms {
                Some(time_ms) => {
                    // A page without records says where the time begins.
                    let source = ReadSource::of(&stream);
                    let mut cursor = Cursor::new(self.node.clone(), source, Start::Since(time_ms))
                        .with_pages(0, 1);
                    cursor.read(Mode { deadline, ..Mode::local() }).await?.resume_seq
                }
                None if start.end => stream.stable_seq,
                None => stream.first_seq,
            };
            cursors.push((stream.id, seq));
        }
        Ok(cursors)
    }
}
