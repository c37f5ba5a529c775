//! Fetch sessions (KIP-227): a request names only the partitions whose offsets have changed, and
//! its response has only those with news.
//!
//! A session is a cache of one connection. If it is gone, the client gets
//! `FETCH_SESSION_ID_NOT_FOUND`, and names all its partitions again.
//!
//! A request's *epoch* is its number in the session: 0 asks for a new one, and -1 for none. `begin`
//! completes a request with the partitions that it leaves out, and `end` shortens its response.

use crate::data::{Answers, Fetch};
use crate::{ByPartition, Code, ELEMENTS_MAX, TopicRef};

/// A consumer of fewer partitions gets no session. It would save little.
const PARTITIONS_MIN: usize = 32;

/// The partitions of a consumer, as of its last response.
#[derive(Debug)]
pub struct FetchSession {
    id: i32,
    /// The epoch of the next request.
    epoch: i32,
    /// Sorted by topic and by number.
    topics: ByPartition<Cached, TopicRef>,
}

#[derive(Clone, Copy, Debug)]
struct Cached {
    /// The offset at which the client reads, and its limit in bytes.
    from: (i64, usize),
    /// The first, the stable and the end offset that the client knows.
    ends: Option<[u64; 3]>,
}

/// Returns the value with a key in a sorted list.
fn find<'a, K: Ord, V>(list: &'a mut [(K, V)], key: &K) -> Option<&'a mut V> {
    let at = list.binary_search_by(|(own, _)| own.cmp(key)).ok()?;
    Some(&mut list[at].1)
}

fn count<T>(topics: &ByPartition<T, TopicRef>) -> usize {
    topics.iter().map(|(_, partitions)| partitions.len()).sum()
}

impl FetchSession {
    /// Returns the session that a request continues or opens, and adds the unchanged partitions to
    /// the request. That must name no partition twice. `known` is the session of its connection.
    ///
    /// # Errors
    /// Returns the code for the whole response if the request continues another session, or is out
    /// of order.
    pub fn begin(
        known: Option<Self>,
        request: &mut Fetch,
        random: impl FnOnce() -> u64,
    ) -> Result<Option<Self>, Code> {
        if request.session_id == 0 || matches!(request.session_epoch, 0 | -1) {
            if request.session_epoch != 0 || count(&request.from) < PARTITIONS_MIN {
                return Ok(None);
            }
            // An id is a positive `i32`, because 0 stands for no session.
            let id = i32::try_from(random() >> 33).expect("it has 31 bits").max(1);
            return Ok(Some(Self { id, epoch: 0, topics: Vec::new() }));
        }
        let mut session = known
            .filter(|session| session.id == request.session_id)
            .ok_or(Code::FetchSessionIdNotFound)?;
        if session.epoch != request.session_epoch {
            return Err(Code::InvalidFetchSessionEpoch);
        }
        session.forget(&request.forgotten);
        session.update(std::mem::take(&mut request.from));
        // A client that changes between names and ids of topics must begin a new session.
        let is_id = |(topic, _): &(TopicRef, _)| matches!(topic, TopicRef::Id(_));
        if count(&session.topics) > ELEMENTS_MAX
            || session.topics.iter().any(|topic| is_id(topic) != request.has_ids)
        {
            return Err(Code::FetchSessionIdNotFound);
        }
        for (topic, partitions) in &session.topics {
            let from = partitions.iter().map(|(number, cached)| (*number, cached.from));
            request.from.push((topic.clone(), from.collect()));
        }
        Ok(Some(session))
    }

    fn forget(&mut self, topics: &ByPartition<(), TopicRef>) {
        for (topic, numbers) in topics {
            let Some(partitions) = find(&mut self.topics, topic) else { continue };
            for (number, ()) in numbers {
                if let Ok(at) = partitions.binary_search_by_key(number, |(own, _)| *own) {
                    partitions.remove(at);
                }
            }
        }
        self.topics.retain(|(_, partitions)| !partitions.is_empty());
    }

    fn update(&mut self, topics: ByPartition<(i64, usize), TopicRef>) {
        let mut new = Vec::new();
        for (topic, partitions) in topics {
            let known = find(&mut self.topics, &topic).map(Vec::as_mut_slice).unwrap_or_default();
            let mut added = Vec::new();
            for (number, from) in partitions {
                match find(known, &number) {
                    Some(cached) => cached.from = from,
                    None => added.push((number, Cached { from, ends: None })),
                }
            }
            if !added.is_empty() {
                new.push((topic, added));
            }
        }
        if !new.is_empty() {
            self.topics.append(&mut new);
            self.topics.sort_by(|(a, _), (b, _)| a.cmp(b));
            // A known topic with new partitions is in the list twice now. This joins the two.
            self.topics.dedup_by(|(topic, partitions), (kept_topic, kept)| {
                let is_same = topic == kept_topic;
                if is_same {
                    kept.append(partitions);
                }
                is_same
            });
            for (_, partitions) in &mut self.topics {
                partitions.sort_by_key(|(number, _)| *number);
            }
        }
    }

    /// Removes the answers that the client knows. Returns the id for the response, and the session
    /// if it goes on. It ends unless the node `has_room`, and at a refusal, so it holds only
    /// partitions that exist.
    pub fn end(
        mut self,
        request: Fetch,
        answers: &mut Answers,
        has_room: bool,
    ) -> (i32, Option<Self>) {
        let goes_on =
            has_room && answers.iter().flat_map(|(_, all)| all).all(|(_, answer)| answer.is_ok());
        if self.epoch == 0 {
            if !goes_on {
                return (0, None);
            }
            self.update(request.from);
        }
        answers.retain_mut(|(topic, answers)| {
            let known = find(&mut self.topics, topic).map(Vec::as_mut_slice).unwrap_or_default();
            answers.retain(|(number, answer)| {
                let Ok(fetched) = answer else { return true };
                let Some(cached) = find(known, number) else { return true };
                let ends = Some([fetched.first_offset, fetched.stable_offset, fetched.end_offset]);
                let has_moved = cached.ends != ends;
                cached.ends = ends;
                has_moved || fetched.records.iter().any(|piece| !piece.is_empty())
            });
            !answers.is_empty()
        });
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        (self.id, goes_on.then_some(self))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use tercet_raft::Random;
    use tercet_streams::Isolation;

    use super::*;
    use crate::data::Fetched;

    type Partitions<T> = BTreeMap<(TopicRef, i32), T>;

    /// Names the topic again for each partition, as Java's client may.
    fn listed<T>(all: Partitions<T>) -> ByPartition<T, TopicRef> {
        all.into_iter()
            .rev()
            .map(|((topic, number), value)| (topic, vec![(number, value)]))
            .collect()
    }

    fn mapped<T>(topics: ByPartition<T, TopicRef>) -> Partitions<T> {
        topics
            .into_iter()
            .flat_map(|(topic, all)| {
                all.into_iter().map(move |(n, value)| ((topic.clone(), n), value))
            })
            .collect()
    }

    fn key(at: u64) -> (TopicRef, i32) {
        (TopicRef::Name((at % 3).to_string()), (at / 3).try_into().unwrap())
    }

    fn request((session_id, session_epoch): (i32, i32), from: Partitions<(i64, usize)>) -> Fetch {
        let wait = Default::default();
        let isolation = Isolation::Committed;
        let from = listed(from);
        let forgotten = Vec::new();
        Fetch {
            wait,
            bytes_min: 1,
            bytes_max: 1,
            isolation,
            session_id,
            session_epoch,
            has_ids: false,
            from,
            forgotten,
        }
    }

    fn all() -> Partitions<(i64, usize)> {
        (0..40).map(|at| (key(at), (0, 1))).collect()
    }

    #[test]
    fn a_client_learns_exactly_the_news_of_its_partitions() {
        let mut random = Random::new(1);
        let mut session = None;
        let mut id = 0;
        let mut wanted = Partitions::new();
        let mut known = Partitions::new();
        let mut changed = all();
        for epoch in 0..2000 {
            let mut request = request((id, epoch), changed.clone());
            let gone = key(random.below(60));
            if epoch > 0 && !changed.contains_key(&gone) {
                wanted.remove(&gone);
                known.remove(&gone);
                request.forgotten = listed([(gone, ())].into());
            }
            wanted.append(&mut changed);
            let begun = FetchSession::begin(session, &mut request, || 0).unwrap().unwrap();
            assert_eq!(
                (count(&request.from), mapped(request.from.clone())),
                (wanted.len(), wanted.clone())
            );

            let mut answers = Partitions::new();
            let mut news = Vec::new();
            for key in wanted.keys() {
                let ends @ [first_offset, stable_offset, end_offset] =
                    [(); 3].map(|()| u64::from(random.chance(5)));
                let records = Vec::from_iter(random.chance(5).then(|| "batch".into()));
                news.extend(
                    (known.insert(key.clone(), ends) != Some(ends) || !records.is_empty())
                        .then(|| key.clone()),
                );
                answers.insert(
                    key.clone(),
                    Ok(Fetched { first_offset, stable_offset, end_offset, records }),
                );
            }
            let mut answers = listed(answers);
            (id, session) = begun.end(request, &mut answers, true);
            assert_eq!(Vec::from_iter(mapped(answers).into_keys()), news, "epoch {epoch}");
            changed
                .extend((0..random.below(3)).map(|_| (key(random.below(60)), (epoch.into(), 1))));
        }
    }

    #[test]
    fn a_session_ends_at_a_refusal_and_at_a_request_out_of_order() {
        let run = |known, id_and_epoch, is_refused: bool| {
            let mut request = request(id_and_epoch, all());
            let mut answers = listed(
                is_refused
                    .then(|| (key(0), Err(Code::UnknownTopicId.because(""))))
                    .into_iter()
                    .collect(),
            );
            let session = FetchSession::begin(known, &mut request, || 0)?;
            Ok::<_, Code>(
                session.map_or((0, None), |session| session.end(request, &mut answers, true)),
            )
        };
        for (id_and_epoch, is_refused, expected) in [
            ((1, 1), false, Ok((1, true))),
            ((1, 1), true, Ok((1, false))),
            ((1, 0), true, Ok((0, false))),
            ((1, -1), false, Ok((0, false))),
            ((1, 2), false, Err(Code::InvalidFetchSessionEpoch)),
            ((2, 1), false, Err(Code::FetchSessionIdNotFound)),
        ] {
            let result = run(run(None, (0, 0), false).unwrap().1, id_and_epoch, is_refused);
            assert_eq!(result.map(|(id, next)| (id, next.is_some())), expected, "{id_and_epoch:?}");
        }
    }
}
