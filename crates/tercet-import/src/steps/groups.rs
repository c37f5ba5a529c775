//! The groups of the source that have offsets in the topics of an import.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt as _, stream};
use serde::Serialize;
use tercet_client::{Reason, v1};
use tercet_streams::GROUP_NOTE_BYTES_MAX;
use tercet_text::{show_size, visible};

use super::survey::{Survey, matches};
use super::{CONCURRENCY, Failure, Import};
use crate::source::{Cause, Code, Error, Group, GroupOffset, Sizes};

pub(super) const UNLISTED_GROUPS: &str = "without Describe on the source's cluster, only the groups that this user may \
                                          describe are listed, and move: check that none of yours is missing";

/// Returns whether the answer for sizes shows that the user may not describe the cluster, and so not list all groups.
pub(super) fn lacks_describe(sizes: &Result<Sizes, Error>) -> bool {
    match sizes {
        Ok(sizes) => sizes.is_empty(),
        Err(error) => matches!(error.cause, Cause::Refused(_, Code::CLUSTER_AUTHORIZATION_FAILED)),
    }
}

/// The least that a group and an offset take in Tercet's table of offsets, without their name and metadata.
const GROUP_BYTES: usize = 30;
const OFFSET_BYTES: usize = 10;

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

impl PlannedGroup {
    fn bytes(&self) -> u64 {
        let offsets = self.offsets.iter().map(|stored| OFFSET_BYTES + stored.metadata.len());
        (GROUP_BYTES + self.name.len() + offsets.sum::<usize>()) as u64
    }
}

/// The result of reading one group.
enum Found {
    /// The user may not describe it.
    Hidden,
    /// It may have offsets to copy. The texts say why offsets would be lost.
    Read(Option<PlannedGroup>, Vec<String>),
}

impl Import<'_> {
    /// Returns the groups with offsets in topics that are not opened yet, in the order of their names, and the reasons
    /// why offsets would be lost.
    pub(super) async fn groups(
        &self,
        survey: &Survey,
    ) -> Result<(Vec<PlannedGroup>, Vec<String>), Failure> {
        let mut known = BTreeMap::new();
        // On a busy cluster, some group's offsets are always in an open transaction. So each is read only once.
        self.retry(async || {
            let mut groups = self.source.groups().await?;
            let is_skipped =
                |name: &str| self.options.skipped_groups.iter().any(|it| matches(it, name));
            groups.retain(|it| !known.contains_key(&it.name) && !is_skipped(&it.name));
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
        let (mut groups, mut hidden, mut problems) = (Vec::new(), Vec::new(), Vec::new());
        for (name, found) in known {
            match found {
                Found::Hidden => hidden.push(name),
                Found::Read(group, its_problems) => {
                    problems.extend(its_problems);
                    groups.extend(group);
                }
            }
        }
        if !hidden.is_empty() && !self.options.accepted.hidden_groups {
            problems.push(format!(
                "this user may not describe {} of the source's groups ({}), so their offsets cannot move: allow \
                 Describe on those that read these topics, and leave the others with --accept hidden-groups",
                hidden.len(),
                first_few(&hidden)
            ));
        }
        problems.extend(self.retry(async || self.check_room(&groups, survey).await).await?);
        Ok((groups, problems))
    }

    /// Returns why the offsets of these groups do not fit on Tercet, if they do not.
    async fn check_room(
        &self,
        groups: &[PlannedGroup],
        survey: &Survey,
    ) -> Result<Option<String>, Failure> {
        let free = survey.topics.first().and_then(|topic| topic.own.offsets_free_bytes);
        let mut needed: u64 = groups.iter().map(PlannedGroup::bytes).sum();
        let Some(free) = free.filter(|free| needed > *free) else { return Ok(None) };
        // An earlier finish may have stored some.
        for group in groups {
            match self.client.group(&group.name).await {
                Ok(_) => needed -= group.bytes(),
                Err(error) if matches!(error.reason, Reason::NotFound | Reason::Forbidden) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok((needed > free).then(|| {
            format!(
                "the groups need {} in the table of offsets, which has {} left: leave out those that are \
                 not in use (--skip-group), or delete consumers here",
                show_size(needed),
                show_size(free)
            )
        }))
    }

    async fn describe(&self, group: &Group, survey: &Survey) -> Result<Found, Failure> {
        if group.kind == "share" {
            let name = visible(&group.name);
            self.note(&format!("the share group {name} does not move: if it reads these topics, let it finish its records"));
            return Ok(Found::Read(None, Vec::new()));
        }
        let topic = |name: &str| {
            let found = survey.topics.binary_search_by(|topic| (*topic.name).cmp(name));
            found.ok().map(|at| &survey.topics[at])
        };
        let all = match self.source.group_offsets(group).await {
            Err(Error { cause: Cause::Refused(_, Code::GROUP_AUTHORIZATION_FAILED), .. }) => {
                return Ok(Found::Hidden);
            }
            all => all?,
        };
        let (offsets, others): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|it| topic(&it.topic).is_some());
        let (opened, mut offsets): (Vec<_>, Vec<_>) = offsets
            .into_iter()
            .partition(|it| topic(&it.topic).is_some_and(|topic| topic.is_finished()));
        let mut problems = Vec::from_iter(self.behind(&group.name, &opened, survey).await?);
        offsets.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        if offsets.is_empty() {
            return Ok(Found::Read(None, problems));
        }
        let mut other_topics = BTreeSet::new();
        for name in BTreeSet::from_iter(others.into_iter().map(|it| it.topic)) {
            match self.client.stream(&name).partition(0).info().await {
                Ok(stream) if stream.import_finished == Some(true) => {}
                Err(error) if !matches!(error.reason, Reason::NotFound | Reason::Forbidden) => {
                    return Err(error.into());
                }
                Ok(_) | Err(_) => drop(other_topics.insert(name)),
            }
        }
        let (name, members) = (group.name.clone(), self.source.members(group).await?);
        let group = PlannedGroup { name, members, other_topics, offsets };
        problems.extend(self.check_whole(&group));
        problems.extend(check_metadata(&group));
        problems.extend(self.check_here(&group, survey).await?);
        Ok(Found::Read(Some(group), problems))
    }

    /// Returns why Tercet would refuse the offsets of a group, if it would.
    async fn check_here(
        &self,
        group: &PlannedGroup,
        survey: &Survey,
    ) -> Result<Option<String>, Failure> {
        let name = visible(&group.name);
        // A request without offsets changes nothing, and checks the name and the token.
        let empty = v1::ImportOffsetsRequest { group: group.name.clone(), ..Default::default() };
        match self.client.import_offsets(empty).await.map_err(Failure::from) {
            Ok(()) => {}
            Err(failure) if failure.is_temporary => return Err(failure),
            Err(failure) => {
                let remedy = "To leave it out, use --skip-group";
                return Ok(Some(format!("group {name} on Tercet: {failure}. {remedy}")));
            }
        }
        let here = match self.client.group(&group.name).await {
            Err(error) if error.reason == Reason::NotFound => return Ok(None),
            info => info?,
        };
        if !here.members.is_empty() {
            return Ok(Some(format!(
                "the group {name} has members on Tercet: stop them, or leave the group out (--skip-group)"
            )));
        }
        if self.options.accepted.replaced_offsets {
            return Ok(None);
        }
        let own =
            BTreeMap::from_iter(here.offsets.into_iter().map(|own| (own.stream, own.next_seq)));
        Ok(group.offsets.iter().find_map(|stored| {
            let partition = survey.partition(&stored.topic, stored.partition)?;
            let there = stored.offset.cast_unsigned().min(partition.end);
            let here = own.get(&partition.stream()).copied().flatten()?.saturating_sub(1);
            (here != there).then(|| {
                format!(
                    "{partition}: the group {name} has the offset {here} here, and {there} on the source: replace \
                     it with --accept replaced-offsets, or keep it with --skip-group"
                )
            })
        }))
    }

    /// Names the first of these offsets in open topics that the group lacks here. It has gone on at the source since
    /// they were opened, or was hidden then.
    async fn behind(
        &self,
        group: &str,
        offsets: &[GroupOffset],
        survey: &Survey,
    ) -> Result<Option<String>, Failure> {
        if offsets.is_empty() {
            return Ok(None);
        }
        let own = match self.client.group(group).await {
            Err(error) if error.reason == Reason::NotFound => Vec::new(),
            info => info?.offsets,
        };
        let own = BTreeMap::from_iter(own.into_iter().map(|it| (it.stream, it.next_seq)));
        Ok(offsets.iter().find_map(|stored| {
            let partition = survey.partition(&stored.topic, stored.partition)?;
            let offset = stored.offset.cast_unsigned().min(partition.own.final_offset?);
            let next_seq = own.get(&partition.stream()).copied().flatten();
            next_seq.is_none_or(|seq| seq <= offset).then(|| {
                format!(
                    "the group {} is behind the source in {partition}, which is open already: give it the offset \
                     {offset} with tercet group reset, or leave it as it is (--skip-group)",
                    visible(group)
                )
            })
        }))
    }

    /// Returns why a group cannot move without its other topics, if it cannot.
    fn check_whole(&self, group: &PlannedGroup) -> Option<String> {
        let others = first_few(&group.other_topics);
        (!others.is_empty() && !self.options.accepted.partial_groups).then(|| {
            format!(
                "the group {} also has offsets in {others}: import those topics, too; leave the group out \
                 (--skip-group); or move only a part of it (--accept partial-groups)",
                visible(&group.name)
            )
        })
    }
}

/// Names the first offset of a group whose metadata is too long. Kafka counts characters, and Tercet bytes.
fn check_metadata(group: &PlannedGroup) -> Option<String> {
    let long = group.offsets.iter().find(|stored| stored.metadata.len() > GROUP_NOTE_BYTES_MAX)?;
    Some(format!(
        "the offset of the group {} in partition {} of {} has {} bytes of metadata, and Tercet takes \
         {GROUP_NOTE_BYTES_MAX}: commit it again with less, or leave the group out (--skip-group)",
        visible(&group.name),
        long.partition,
        long.topic,
        long.metadata.len()
    ))
}

fn first_few<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    Vec::from_iter(names.into_iter().take(5).map(|it| visible(it))).join(", ")
}
