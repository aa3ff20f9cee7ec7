//! The `TransactionsEnding` condition, which is false while a transaction is hanging. It is added to the
//! status when the first one hangs.

use super::{StatusInputs, reporting};
use crate::context::Context;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use ottla_api::{
    conditions::{self, ConditionType},
    reasons::cluster::TRANSACTION_HANGS,
};
use ottla_client::admin::LateTransaction;
use std::collections::BTreeSet;

/// Returns `None` to leave the status unchanged, if there is no data yet or no transaction has ever hung.
pub async fn condition(inputs: &StatusInputs<'_>, context: &Context) -> Option<Condition> {
    let type_ = ConditionType::TransactionsEnding;
    let hanging =
        context.clusters.stats(&inputs.cluster.key(), |stats| stats.hanging_transactions.clone())??;
    if hanging.is_empty() {
        conditions::find(type_, inputs.conditions())?;
    }

    let problem = message(&hanging).map(|message| (TRANSACTION_HANGS, message));
    Some(reporting::report_condition(inputs.resource, type_, problem, context).await)
}

fn message(hanging: &BTreeSet<LateTransaction>) -> Option<String> {
    let LateTransaction { topic, partition, start_offset, producer_id } = hanging.first()?;
    let others = match hanging.len() - 1 {
        0 => String::new(),
        1 => "; 1 other transaction is hanging".to_owned(),
        more => format!("; {more} other transactions are hanging"),
    };

    Some(format!(
        "the transaction of producer {producer_id} in {topic}-{partition} is hanging and blocks \
         read_committed consumers{others}. To abort it: kafka-transactions --bootstrap-server HOST:PORT \
         abort --topic {topic} --partition {partition} --start-offset {start_offset}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gives_the_abort_command_for_the_first_transaction_and_counts_the_rest() {
        let hanging = |partition| LateTransaction {
            topic: "orders".into(),
            partition,
            start_offset: 47,
            producer_id: 7,
        };

        let text = message(&[hanging(5), hanging(3), hanging(4)].into()).unwrap();
        assert!(text.ends_with("abort --topic orders --partition 3 --start-offset 47"), "{text}");
        assert!(text.contains("2 other transactions are hanging"), "{text}");
        assert_eq!(message(&BTreeSet::new()), None);
    }
}
