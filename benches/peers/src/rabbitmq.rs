//! RabbitMQ: a quorum queue with publisher confirms, and one consumer per caller.

use futures::StreamExt;
use lapin::options::{
    BasicAckOptions, BasicConsumeOptions, BasicPublishOptions, BasicQosOptions, ConfirmSelectOptions,
    QueueDeclareOptions,
};
use lapin::types::{AMQPValue, FieldTable};
use lapin::{BasicProperties, Channel, Connection, ConnectionProperties, Consumer};

use crate::generator::{LoadReport, Work};
use crate::{Error, Load};

/// Delivery mode in BasicProperties: persistent.
const PERSISTENT: u8 = 2;

struct Caller {
    channel: Channel,
    consumer: Consumer,
    queue: String,
    payload: Vec<u8>,
}

impl Work for Caller {
    /// Publishes a message and waits for the confirmation, takes the next one, and acks it. Acks
    /// have no reply in this protocol.
    async fn once(&mut self) -> Result<(), String> {
        let told = |error: lapin::Error| error.to_string();
        let options = BasicPublishOptions::default();
        let properties = BasicProperties::default().with_delivery_mode(PERSISTENT);
        let queue = self.queue.as_str().into();
        let sent = self
            .channel
            .basic_publish("".into(), queue, options, &self.payload, properties)
            .await
            .map_err(told)?;
        let confirmed = sent.await.map_err(told)?;
        if !confirmed.is_ack() {
            return Err("the message was not taken".to_owned());
        }
        let delivery = self.consumer.next().await.ok_or("the consumer ended")?.map_err(told)?;
        delivery.ack(BasicAckOptions::default()).await.map_err(told)?;
        Ok(())
    }
}

/// Declares the queues and runs the load. Each caller has its own channel, as the client library
/// requires for threads, and one message at a time.
pub async fn run(servers: &[String], load: &Load) -> Result<LoadReport, Error> {
    let mut connections = Vec::new();
    for server in servers.iter().cycle().take(load.connections as usize) {
        connections.push(Connection::connect(server, ConnectionProperties::default()).await?);
    }
    let mut arguments = FieldTable::default();
    arguments.insert("x-queue-type".into(), AMQPValue::LongString("quorum".into()));
    let durable = QueueDeclareOptions { durable: true, ..Default::default() };
    let mut callers = Vec::new();
    for number in 0..load.callers {
        let channel = connections[number as usize % connections.len()].create_channel().await?;
        channel.confirm_select(ConfirmSelectOptions::default()).await?;
        channel.basic_qos(1, BasicQosOptions::default()).await?;
        let queue = load.name(number);
        channel.queue_declare(queue.as_str().into(), durable, arguments.clone()).await?;
        let tag = format!("caller-{number}");
        let consumed = channel.basic_consume(
            queue.as_str().into(),
            tag.as_str().into(),
            BasicConsumeOptions::default(),
            FieldTable::default(),
        );
        callers.push(Caller {
            consumer: consumed.await?,
            channel,
            queue,
            payload: crate::generator::payload(load.payload),
        });
    }
    Ok(load.put_on(callers).await)
}
