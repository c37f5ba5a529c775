//! The groups of the source that have offsets in the topics of an import.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt as _, stream};
use serde::Serialize;
use tercet_client::Reason;
use tercet_text::visible;

use super::survey::Survey;
use super::{CONCURRENCY, Failure, Import};
use crate::source::{Group, GroupOffset};

/// A group that moves.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct PlannedGroup {
    /// Its name.
    pub name: String,
    /// The number of its members on the source.
    pub members: usize,
    /// The topics in which it has offsets, and which do not move.
    pub other_topics: BTreeSet<String>,
    /// Its offsets in the topics that move.
    #[serde(skip)]
    pub(super) offsets: Vec<GroupOffset>,
}

impl Import<'_> {
    /// Returns the groups with offsets in topics that are not opened yet, in the order of their names.
    pub(super) async fn groups(&self, survey: &Survey) -> Result<Vec<PlannedGroup>, Failure> {
        let mut known = BTreeMap::new();
        // On a busy cluster, some group's offsets are always in an open transaction. So each is read only once.
        self.retry(async || {
            let mut groups = self.source.groups().await?;
            groups.retain(|it| {
                !known.contains_key(&it.name) && !self.options.skipped_groups.contains(&it.name)
            });
            let all = stream::iter(&groups).map(|group| self.describe(group, survey));
            let (found, mut failures): (Vec<_>, _) =
                (all.buffered(CONCURRENCY).collect().await, Vec::new());
            for (Group { name, .. }, found) in groups.iter().zip(found) {
                match found {
                    Ok(group) => drop(known.insert(name.clone(), group)),
                    Err(Failure { message, is_temporary }) => failures.push(Failure {
                        message: format!(
                            "group {}: {message}. To leave it out, use --skip-group",
                            visible(name)
                        ),
                        is_temporary,
                    }),
                }
            }
            Failure::check(failures)
        })
        .await?;
        Ok(known.into_values().flatten().collect())
    }

    async fn describe(
        &self,
        group: &Group,
        survey: &Survey,
    ) -> Result<Option<PlannedGroup>, Failure> {
        if group.kind == "share" {
            let name = visible(&group.name);
            self.note(&format!("the share group {name} does not move: if it reads these topics, let it finish its records"));
            return Ok(None);
        }
        let topic = |name: &str| {
            let found = survey.topics.binary_search_by(|topic| (*topic.name).cmp(name));
            found.ok().map(|at| &survey.topics[at])
        };
        let all = self.source.group_offsets(group).await?;
        let (mut offsets, others): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|it| topic(&it.topic).is_some());
        offsets.retain(|it| topic(&it.topic).is_some_and(|topic| !topic.is_finished()));
        offsets.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        if offsets.is_empty() {
            return Ok(None);
        }
        let mut other_topics = BTreeSet::new();
        for name in BTreeSet::from_iter(others.into_iter().map(|it| it.topic)) {
            match self.client.stream(&name).info().await {
                Ok(stream) if stream.import_finished == Some(true) => {}
                Err(error) if !matches!(error.reason, Reason::NotFound | Reason::Forbidden) => {
                    return Err(error.into());
                }
                Ok(_) | Err(_) => drop(other_topics.insert(name)),
            }
        }
        let members = self.source.members(group).await?;
        Ok(Some(PlannedGroup { name: group.name.clone(), members, other_topics, offsets }))
    }

    /// Returns why a group cannot move without its other topics, if it cannot.
    pub(super) fn check_whole(&self, group: &PlannedGroup) -> Option<String> {
        let others =
            Vec::from_iter(group.other_topics.iter().take(5).map(|it| visible(it))).join(", ");
        (!others.is_empty() && !self.options.accepted.partial_groups).then(|| {
            format!(
                "the group {} also has offsets in {others}: import those topics, too; leave the group out \
                 (--skip-group); or move only a part of it (--accept partial-groups)",
                visible(&group.name)
            )
        })
    }
}
