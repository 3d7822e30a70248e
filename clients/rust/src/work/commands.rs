//! [`Commands`]: the messages that a worker sends on its `Consume` stream.

use futures::channel::mpsc;
use futures::{Stream, StreamExt as _, stream};

use crate::proto::v1;
use crate::proto::v1::consume_request::{Command, Open};

/// The most acks and nacks that a daemon takes in one message.
const BATCH_COMMANDS_MAX: usize = 128;
/// Size of a batch, in bytes. A daemon that is short of memory may refuse longer messages.
const BATCH_BYTES_MAX: usize = 4 << 10;

/// Dropping it closes this side of the stream, behind the commands that wait.
pub(super) struct Commands {
    sender: mpsc::Sender<Command>,
}

impl Commands {
    /// Also returns the messages. Commands that wait when the transport asks for one travel together.
    pub(super) fn new(open: Open) -> (Self, impl Stream<Item = v1::ConsumeRequest> + Send + 'static) {
        // Space for one command per item in flight, and for the first message.
        let capacity = usize::try_from(open.max_in_flight.unwrap_or(1)).unwrap_or(1) + 1;
        let (mut sender, receiver) = mpsc::channel(capacity);
        sender.try_send(Command::Open(open)).expect("a new channel has space");
        let messages = receiver
            .ready_chunks(capacity.min(BATCH_COMMANDS_MAX))
            .flat_map(|waiting| stream::iter(pack(waiting)));
        (Self { sender }, messages)
    }

    /// Returns false if there is no space, or the stream has ended.
    pub(super) fn send(&mut self, command: Command) -> bool {
        self.sender.try_send(command).is_ok()
    }
}

fn pack(commands: Vec<Command>) -> Vec<v1::ConsumeRequest> {
    let mut messages = Vec::new();
    let mut batch = v1::ConsumeRequest::default();
    // A command is as long in a list as by itself.
    let mut bytes = 0;
    for command in commands {
        let length = command.encoded_len();
        if bytes > 0 && bytes + length > BATCH_BYTES_MAX {
            messages.push(std::mem::take(&mut batch));
            bytes = 0;
        }
        match command {
            Command::Ack(lease) => batch.acks.push(lease),
            Command::Nack(nack) => batch.nacks.push(nack),
            Command::Open(_) => {
                messages.push(v1::ConsumeRequest { command: Some(command), ..Default::default() });
                continue;
            }
        }
        bytes += length;
    }
    messages.extend((bytes > 0).then_some(batch));
    messages
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use prost::Message as _;

    use super::*;

    /// The messages behind the first, if these commands wait together.
    fn sent(waiting: Vec<Command>) -> Vec<v1::ConsumeRequest> {
        let (mut commands, messages) =
            Commands::new(Open { max_in_flight: Some(1_000), ..Default::default() });
        let mut messages = messages.boxed();
        assert!(matches!(messages.next().now_or_never().flatten().unwrap().command, Some(Command::Open(_))));
        waiting.into_iter().for_each(|command| assert!(commands.send(command)));
        // The stream stays open, so this shows that no command waits for another.
        std::iter::from_fn(|| messages.next().now_or_never().flatten()).collect()
    }

    fn ack() -> Command {
        Command::Ack(v1::ItemLease::default())
    }

    fn nack(bytes: usize) -> Command {
        Command::Nack(v1::ItemNack { details: "x".repeat(bytes), ..Default::default() })
    }

    fn counts(messages: &[v1::ConsumeRequest]) -> Vec<(usize, usize)> {
        messages.iter().map(|message| (message.acks.len(), message.nacks.len())).collect()
    }

    #[test]
    fn waiting_commands_travel_together() {
        assert_eq!(counts(&sent(vec![ack(), nack(1), ack()])), [(2, 1)]);
    }

    #[test]
    fn batches_keep_to_their_limits() {
        assert_eq!(counts(&sent(vec![ack(); 300])), [(128, 0), (128, 0), (44, 0)]);
        let long = sent(vec![ack(), nack(5_000), nack(2_000), nack(2_000), nack(2_000)]);
        assert_eq!(counts(&long), [(1, 0), (0, 1), (0, 2), (0, 1)]);
        assert!(long[2].encoded_len() <= BATCH_BYTES_MAX);
    }
}
