//! `tercet transactions`: the open transactions of Kafka's producers.

use std::time::Duration;

use tercet_client::{Client, Reason, v1};
use tercet_text::{shortened, show_duration, visible};

use super::args::{TransactionsArgs, TransactionsCommand};
use super::upgrade::leader_first;
use crate::cli::connect::open;
use crate::output::{self, Failure, change_failure};
use crate::topics::streams::table;

/// The most streams that a row names.
const NAMED_MAX: usize = 4;

pub(crate) async fn run(args: TransactionsArgs, json: bool) -> anyhow::Result<u8> {
    let of =
        args.command.as_ref().map_or(&args.cluster, |TransactionsCommand::Abort(it)| &it.cluster);
    let client = open(&of.nodes)?;
    let open = client.transactions().await?;
    if let Some(TransactionsCommand::Abort(wanted)) = &args.command {
        return abort(&client, chosen(&open, &wanted.id, wanted.client.as_deref())?, json).await;
    }
    output::text(match (json, open.is_empty()) {
        (true, _) => serde_json::to_string(&v1::ListTransactionsResponse { transactions: open })?,
        (false, true) => "no transaction is open".to_owned(),
        (false, false) => {
            let header = ["transactional id", "client", "age", "timeout", "streams", "groups"];
            table(header, open.iter().map(row))
        }
    })?;
    Ok(0)
}

fn row(open: &v1::Transaction) -> [String; 6] {
    let text = |text: &str| visible(&shortened(text)).into_owned();
    let time = |ms| show_duration(Duration::from_millis(ms));
    let stream = |it: &v1::TransactionStream| match it.first_seq {
        Some(seq) => format!("{} from {seq}", it.name),
        None => it.name.clone(),
    };
    [
        visible(&open.id).into_owned(),
        text(&open.client),
        time(if open.age_ms < 1000 { open.age_ms } else { open.age_ms / 1000 * 1000 }),
        time(open.timeout_ms),
        listed(open.streams.iter().map(stream)),
        listed(open.groups.iter().map(|group| text(group))),
    ]
}

fn listed(names: impl ExactSizeIterator<Item = String>) -> String {
    let more = names.len().checked_sub(NAMED_MAX).filter(|count| *count > 0);
    let named = names.take(NAMED_MAX).chain(more.map(|count| format!("and {count} more")));
    Vec::from_iter(named).join(", ")
}

/// Returns the one open transaction with this id. Each client has its own ids.
fn chosen<'a>(
    open: &'a [v1::Transaction],
    id: &str,
    client: Option<&str>,
) -> Result<&'a v1::Transaction, Failure> {
    let mut found =
        open.iter().filter(|it| it.id == id && client.is_none_or(|name| it.client == name));
    let id = visible(id);
    match (found.next(), found.next()) {
        (Some(one), None) => Ok(one),
        (None, _) => Err(Failure::new(
            1,
            format!("\"{id}\" has no open transaction: see tercet transactions"),
        )),
        (Some(_), Some(_)) => Err(Failure::new(
            2,
            format!("several clients have the id \"{id}\": name one with --client"),
        )),
    }
}

async fn abort(client: &Client, open: &v1::Transaction, json: bool) -> anyhow::Result<u8> {
    let (leader, id) =
        (leader_first(client, &client.statuses_of_members().await)?, visible(&open.id));
    leader.abort_transaction(open).await.map_err(|error| {
        match error.reason == Reason::Conflict {
            true => Failure::new(
                1,
                format!("the transaction of \"{id}\" has ended meanwhile, and nothing was changed"),
            )
            .into(),
            false => change_failure(&error),
        }
    })?;
    output::line(match json {
        true => serde_json::to_string(open)?,
        false => format!(
            "the transaction of \"{id}\" is aborted: its producer is fenced, and must start again"
        ),
    })?;
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_that_two_clients_have_needs_the_name_of_one() {
        let of = |id: &str, client: &str| v1::Transaction {
            id: id.to_owned(),
            client: client.to_owned(),
            ..v1::Transaction::default()
        };
        let open = [of("a", "shop"), of("a", "bank"), of("b", "bank")];
        assert_eq!(chosen(&open, "b", None).unwrap(), &open[2]);
        assert_eq!(chosen(&open, "a", Some("bank")).unwrap(), &open[1]);
        assert!(chosen(&open, "a", None).unwrap_err().to_string().contains("--client"));
        assert!(chosen(&open, "b", Some("shop")).is_err());
    }
}
