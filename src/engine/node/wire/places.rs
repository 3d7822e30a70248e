//! [`Places`]: the new places of queue items in the index of their queues, for the script's quick path.
//! With them it updates each queue with one command, and without taking keys apart.

use super::checksum::STATE_AT;
use super::writer::Writer;
use crate::node::constants::{LIST_FLAG, REST};
use crate::node::operation::{ItemOrder, QueuePosition, RegisterKey};

/// Positions in a record, from 0 ([`super::record`]).
const ORDER: usize = REST - 1;
const DUE: usize = ORDER + ItemOrder::BYTES;
const DUE_END: usize = DUE + 5;

/// The items of a batch, by queue.
#[derive(Default)]
pub(super) struct Places<'a>(Vec<QueuePlaces<'a>>);

struct QueuePlaces<'a> {
    queue: &'a [u8],
    /// The different states with the time until they end: few, because the items of a queue mostly have
    /// leases of the same length.
    classes: Vec<(u8, &'a [u8])>,
    items: Vec<Place<'a>>,
}

struct Place<'a> {
    /// The position of the accept in the batch, from 1.
    operation: usize,
    class: usize,
    order: &'a [u8],
    id: &'a [u8],
}

impl<'a> Places<'a> {
    /// Adds the accept of an item: its position in the batch, the item's key and the new record.
    pub fn add(&mut self, operation: usize, key: &'a RegisterKey, record: &'a [u8]) {
        let name = &key.as_bytes()[2..];
        let Some(separator) = name.iter().position(|byte| char::from(*byte) == QueuePosition::SEPARATOR)
        else {
            return;
        };
        let queue = &name[..separator];
        let id = &name[separator + 1..];
        let found = self.0.iter().position(|places| places.queue == queue);
        let at = found.unwrap_or_else(|| {
            self.0.push(QueuePlaces { queue, classes: Vec::new(), items: Vec::new() });
            self.0.len() - 1
        });
        let QueuePlaces { classes, items, .. } = &mut self.0[at];
        let class = (record[STATE_AT] % LIST_FLAG, &record[DUE..DUE_END]);
        let found = classes.iter().position(|known| *known == class);
        let class = found.unwrap_or_else(|| {
            classes.push(class);
            classes.len() - 1
        });
        items.push(Place { operation, class, order: &record[ORDER..DUE], id });
    }

    /// An array with three elements for each queue: its name; for each class the state and the milliseconds
    /// until it ends; for each item the position of its accept, that of its class, and its member.
    pub fn write(&self, out: &mut Writer) {
        out.list(3 * self.0.len());
        for QueuePlaces { queue, classes, items } in &self.0 {
            out.bytes(queue).array(2 * classes.len());
            for (state, due) in classes {
                out.number((*state).into())
                    .number(due.iter().fold(0, |due, byte| due << 8 | u64::from(*byte)));
            }
            out.array(3 * items.len());
            for Place { operation, class, order, id } in items {
                out.number(*operation as u64).number(2 * *class as u64 + 1).joined(order, id);
            }
        }
    }
}
