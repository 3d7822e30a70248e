//! Order of a queue on real servers: one producer, one consumer, no faults.

use std::time::Duration;

use harness::local::{Caller, LocalDaemon, settings};
use harness::redis_server::servers;
use harness::waiting::beside;
use majorityd::types::ids::QueueName;

use super::queues::{item, queue, text};

const ITEMS: usize = 200;
const LEASE: Duration = Duration::from_secs(300);

/// Runs of each case. Errors in the order depend on rare timing. To measure how often they occur,
/// set this to 100 or more and keep the machine busy.
fn runs() -> usize {
    std::env::var("ORDER_RUNS").map_or(3, |runs| runs.parse().unwrap())
}

/// Puts numbered items, several with each call.
async fn produce(caller: Caller, queue: QueueName, batch: usize) {
    for first in (0..ITEMS).step_by(batch) {
        let items = (first..ITEMS.min(first + batch)).map(|number| item(None, &number.to_string()));
        let put = caller.put(&queue, items.collect()).await.unwrap().unwrap();
        put.into_iter().for_each(|put| assert!(!put.unwrap().duplicate));
    }
}

/// Reserves and acks all items. Returns their numbers in order of delivery.
async fn consume(caller: Caller, queue: QueueName) -> Vec<usize> {
    let mut got = Vec::with_capacity(ITEMS);
    while got.len() < ITEMS {
        let items = caller.reserve(&queue, 7, LEASE, Duration::from_secs(5)).await.unwrap().unwrap();
        caller.must_ack_all(&queue, &items).await;
        got.extend(items.iter().map(|item| text(item).parse::<usize>().unwrap()));
    }
    got
}

#[tokio::test]
async fn one_consumer_gets_items_in_put_order() {
    let servers = servers(3);
    let mut settings = settings(&servers);
    // Slow answers of a busy machine must not count as failures.
    settings.nodes.call_timeout = Duration::from_secs(5);
    let daemons = [LocalDaemon::start(&settings, 2).await, LocalDaemon::start(&settings, 2).await];
    let mut broken = Vec::new();
    for batch in [1, 25] {
        for (meanwhile, consumers_daemon) in [(true, 0), (true, 1), (false, 0), (false, 1)] {
            let case = format!("puts of {batch}, taken meanwhile: {meanwhile}, at daemon {consumers_daemon}");
            let mut count = 0;
            for run in 0..runs() {
                let queue = queue(&format!("order-{batch}-{meanwhile}-{consumers_daemon}-{run}"));
                let mut producing = Some(beside(produce(daemons[0].caller(), queue.clone(), batch)));
                if !meanwhile && let Some(producing) = producing.take() {
                    producing.await.unwrap();
                }
                let got = consume(daemons[consumers_daemon].caller(), queue).await;
                if let Some(producing) = producing {
                    producing.await.unwrap();
                }
                if !got.is_sorted() {
                    println!("{case}: {got:?}");
                    count += 1;
                }
            }
            println!("{case}: {count} of {} runs were out of order", runs());
            // A machine that stands still for 20 ms can cost the order of one run. Without the
            // mechanisms, nearly all runs of the first cases are out of order.
            if 2 * count > runs() {
                broken.push(case);
            }
        }
    }
    assert!(broken.is_empty(), "out of order: {broken:#?}");
}
