//! NATS JetStream: a work queue stored in a file, with one pull consumer that all callers share.

use std::time::{Duration, Instant};

use async_nats::jetstream::consumer::PullConsumer;
use async_nats::jetstream::consumer::pull::Config as ConsumerConfig;
use async_nats::jetstream::stream::{Config as StreamConfig, RetentionPolicy, StorageType};
use async_nats::jetstream::{self, Context};
use clap::ValueEnum;
use futures::{StreamExt, TryStreamExt, stream};

use crate::generator::jobs::QueueClient;
use crate::generator::{LoadReport, Work};
use crate::{Error, Load};

const SUBJECT: &str = "bench";

/// A new cluster refuses streams until it has elected a leader.
const CLUSTER_START: Duration = Duration::from_secs(30);

/// A fetch that does not wait sometimes finds no message, although the caller's own is confirmed.
const FETCH_WAIT: Duration = Duration::from_secs(5);

/// So many messages of a backlog are published at a time.
const PUBLISHED_AT_ONCE: usize = 256;

/// Operation that each caller repeats.
#[derive(Clone, Copy, PartialEq, ValueEnum)]
pub enum Operation {
    Queue,
    Jobs,
    Drain,
}

#[derive(Clone)]
struct Caller {
    stream: Context,
    consumer: PullConsumer,
    payload: Vec<u8>,
}

impl QueueClient for Caller {
    /// Waits for the confirmation.
    async fn put(&mut self, payload: Vec<u8>) -> Result<(), String> {
        let put = self.stream.publish(SUBJECT, payload.into()).await;
        put.map_err(|error| error.to_string())?.await.map(drop).map_err(|error| error.to_string())
    }

    /// Acks without waiting.
    async fn work(&mut self, delivered: impl FnOnce(&[u8]) + Send) -> Result<bool, String> {
        let request = self.consumer.batch().max_messages(1).expires(FETCH_WAIT);
        let mut fetched = request.messages().await.map_err(|error| error.to_string())?;
        let Some(message) = fetched.next().await else { return Ok(false) };
        let message = message.map_err(|error| error.to_string())?;
        delivered(&message.payload);
        message.ack().await.map(|()| true).map_err(|error| error.to_string())
    }
}

impl Work for Caller {
    async fn once(&mut self) -> Result<(), String> {
        self.put(self.payload.clone()).await?;
        self.work(|_| ()).await?.then_some(()).ok_or_else(|| "nothing was fetched".to_owned())
    }
}

/// Creates a new stream with a copy on each server, and runs the load.
pub async fn run(operation: Operation, servers: &[String], load: &Load) -> Result<LoadReport, Error> {
    let mut streams = Vec::new();
    for server in servers.iter().cycle().take(load.connections as usize) {
        streams.push(jetstream::new(async_nats::connect(server).await?));
    }
    // Delete the stream of the previous round, if there was one.
    let _ = streams[0].delete_stream(SUBJECT).await;
    let config = StreamConfig {
        name: SUBJECT.to_owned(),
        subjects: vec![SUBJECT.to_owned()],
        retention: RetentionPolicy::WorkQueue,
        storage: StorageType::File,
        num_replicas: servers.len(),
        ..Default::default()
    };
    let give_up = Instant::now() + CLUSTER_START;
    while let Err(error) = streams[0].create_stream(config.clone()).await {
        if Instant::now() > give_up {
            return Err(error.into());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let config = ConsumerConfig { durable_name: Some(SUBJECT.to_owned()), ..Default::default() };
    let mut callers = Vec::new();
    for number in 0..load.callers {
        let stream = streams[number as usize % streams.len()].clone();
        let consumer =
            stream.get_stream(SUBJECT).await?.get_or_create_consumer(SUBJECT, config.clone()).await?;
        callers.push(Caller { stream, consumer, payload: crate::generator::payload(load.payload) });
    }
    Ok(match operation {
        Operation::Queue => load.put_on(callers).await,
        Operation::Jobs => load.put_jobs_on([callers.clone(), callers].concat()).await,
        Operation::Drain => {
            let producers = stream::iter(callers.iter().cycle().take(load.backlog as usize).cloned()).map(Ok);
            let put = async |mut caller: Caller| caller.put(caller.payload.clone()).await;
            producers.try_for_each_concurrent(PUBLISHED_AT_ONCE, put).await?;
            load.drain(callers).await
        }
    })
}
