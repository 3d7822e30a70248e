//! A `Consume` whose events and commands come in batches.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::channel::mpsc;
use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _};
use majorityd_engine::queue::{ConsumeCommand, ConsumeEvent, ConsumeRequest, Leased, QueueError, Settled};
use majorityd_engine::runtime::liveness::AlwaysAlive;

use super::cluster::{Daemon, EXACT, Link, TestCluster};
use super::queues::{cluster, put, queue};

type Batch = Result<Vec<ConsumeEvent>, QueueError>;

struct Consumer {
    commands: mpsc::UnboundedSender<ConsumeCommand>,
    /// The number of messages that the daemon has read.
    read: Arc<AtomicUsize>,
    batches: BoxStream<'static, Batch>,
}

impl Consumer {
    fn open(daemon: &Daemon, max_in_flight: usize) -> Self {
        let request = ConsumeRequest {
            queue: queue(),
            max_in_flight,
            lease_ttl: None,
            client_extends: true,
            consumer: None,
        };
        let (commands, received) = mpsc::unbounded();
        let read = Arc::<AtomicUsize>::default();
        let count = read.clone();
        let received = received.inspect(move |_| _ = count.fetch_add(1, Ordering::Relaxed));
        let batches = daemon.queues.consume_in_batches(request, Arc::new(AlwaysAlive), received.boxed());
        Self { commands, read, batches }
    }

    /// The next batch, when the daemon has done all that it can.
    fn next(&mut self, cluster: &TestCluster) -> Batch {
        cluster.advance(100);
        self.batches.next().now_or_never().flatten().expect("a batch is not delayed")
    }

    fn leases(&mut self, cluster: &TestCluster) -> Vec<Leased> {
        let lease = |event| match event {
            ConsumeEvent::Item(item) => Leased { id: item.id, lease_id: item.lease_id },
            other => panic!("{other:?} is no item"),
        };
        self.next(cluster).expect("the stream goes on").into_iter().map(lease).collect()
    }

    fn ack(&self, leases: impl Iterator<Item = Leased>) {
        self.commands
            .unbounded_send(ConsumeCommand::Batch(leases.map(ConsumeCommand::Ack).collect()))
            .expect("the stream is open");
    }
}

#[test]
fn batch_has_at_most_128_events() {
    let cluster = cluster();
    let daemon = cluster.daemon(1, EXACT);
    (0..130).for_each(|number| drop(put(&cluster, &daemon, &number.to_string())));
    let mut consumer = Consumer::open(&daemon, 130);
    let sizes = [(); 2].map(|()| consumer.leases(&cluster).len());
    assert!(sizes[0] <= 128 && sizes[0] + sizes[1] == 130, "{sizes:?}");
}

/// The ack of the last item lets the daemon end the stream, but it is only the first entry here.
#[test]
fn stopping_daemon_answers_a_whole_batch_before_its_error() {
    let cluster = cluster();
    let daemon = cluster.daemon(1, EXACT);
    for id in ["a", "b", "never sent"] {
        put(&cluster, &daemon, id);
    }
    let mut consumer = Consumer::open(&daemon, 2);
    let leases = consumer.leases(&cluster);
    daemon.queues.shut_down();
    consumer.ack(leases.into_iter().rev());
    let answers = consumer.next(&cluster).unwrap();
    let is_done = |event| matches!(event, ConsumeEvent::Settled { result: Ok(Settled::Done), .. });
    assert_eq!(answers.into_iter().map(is_done).collect::<Vec<_>>(), [true, true]);
    assert!(matches!(consumer.next(&cluster), Err(QueueError::ShuttingDown)));
}

#[test]
fn daemon_reads_no_further_acks_while_many_are_unanswered() {
    let cluster = cluster();
    let daemon = cluster.daemon(1, EXACT);
    put(&cluster, &daemon, "a");
    let mut consumer = Consumer::open(&daemon, 1);
    let lease = consumer.leases(&cluster).remove(0);
    (0..3).for_each(|node| daemon.link(node, Link::HoldRequest));
    (0..10).for_each(|_| consumer.ack(std::iter::repeat_n(lease.clone(), 128)));
    cluster.advance(100);
    assert_eq!(consumer.read.load(Ordering::Relaxed), 2);
    for node in 0..3 {
        daemon.link(node, Link::Open);
        daemon.deliver_held(node);
    }
    let mut answers = 0;
    while answers < 1_280 {
        answers += consumer.next(&cluster).unwrap().len();
    }
}
