//! The requests of the consumer protocol on a page. `t/0,2` stands for partitions 0 and 2 of the topic `t`.

use tercet_kafka::coordinator::Heartbeater;
use tercet_kafka::embedded::encode_assignment;
use tercet_kafka::groups::{Assigned, ConsumerHeartbeat};
use tercet_streams::GroupKind;

use super::*;

pub(super) fn partitions(word: &str) -> Option<(&str, Vec<i32>)> {
    let (topic, numbers) = word.split_once('/')?;
    Some((topic, numbers.split(',').map(|number| number.parse().unwrap()).collect()))
}

pub(super) fn assignment(word: &str) -> Bytes {
    partitions(word).map_or_else(|| word.to_owned().into(), |topic| encode_assignment(&[topic]))
}

pub(super) fn show(topics: Vec<(String, Vec<i32>)>) -> String {
    list(topics.iter().map(|(name, numbers)| {
        format!("{name}/{}", Vec::from_iter(numbers.iter().map(i32::to_string)).join(","))
    }))
}

impl Player {
    pub(super) fn consumer_heartbeat(
        &mut self,
        who: &str,
        client: &mut Client,
        of: Membership,
        words: &[&str],
    ) -> String {
        let option =
            |name: &str| words.iter().find_map(|word| word.strip_prefix(name)).map(str::to_owned);
        client.instance = option("instance=").or(client.instance.take());
        let member = MemberId { id: who.to_owned(), instance: client.instance.clone() };
        let mut request = ConsumerHeartbeat::of(Membership {
            member,
            generation: client.generation.map_or(0, |_| of.generation),
            ..of
        });
        match words {
            ["beat"] => {}
            ["beat", "with", owned @ ..] => {
                let with_id = |(topic, numbers)| {
                    (
                        self.inspect(|catalog| catalog.id_of(topic).unwrap().to_string())
                            .parse()
                            .unwrap(),
                        numbers,
                    )
                };
                request.owned =
                    Some(owned.iter().copied().filter_map(partitions).map(with_id).collect());
            }
            _ => {
                request.topics = Some(
                    words[1..]
                        .iter()
                        .filter(|word| !word.contains('='))
                        .map(ToString::to_string)
                        .collect(),
                );
                (request.pattern, request.assignor) = (option("pattern="), option("assignor="));
                request.rebalance_timeout = Some(2 * SESSION_TIMEOUT);
                request.owned = (request.of.generation == 0).then(Vec::new);
            }
        }
        let (client_id, host, interval) = Default::default();
        let from =
            Heartbeater { request, client_id, host, session_timeout: SESSION_TIMEOUT, interval };
        client.waiting = Some(self.broker.request(async |host| {
            host.consumer_heartbeat(&Anonymous, GroupKind::Consumer, from).await
        }));
        self.hear(client)
    }

    pub(super) fn show_assigned(&mut self, Assigned { epoch, partitions, .. }: Assigned) -> String {
        let Some(partitions) = partitions else { return format!("epoch {epoch}") };
        let named = |(id, numbers)| {
            (self.inspect(|catalog| catalog.topic_name(id).unwrap().to_string()), numbers)
        };
        format!("epoch {epoch}: {}", show(partitions.into_iter().map(named).collect()))
    }
}
