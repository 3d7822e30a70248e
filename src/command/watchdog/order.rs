//! [`Order`]: a message to the watchdog about a command.

use majorityd_runtime::system::SharedMoment;

use crate::descendants::Known;
use crate::process_table::ProcessId;

/// Four numbers: the mark of the command, the kind of order with a process id, and two that depend on the kind. Writes
/// to a pipe are not divided up to 512 bytes. On macOS, a command of the last release can start this binary as its watchdog.
pub(super) const ORDER_BYTES: usize = 32;

const WATCH: u64 = 0;
const WATCH_REST: u64 = 1;
const ADD: u64 = 2;
const ANY_SESSION: u64 = u64::MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    /// Kill the command at this moment.
    Watch { group: Group, kill_at: SharedMoment },
    /// This process is one of its descendants.
    Add(Known),
    /// The command has ended.
    End,
}

/// The own process group of a command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Group {
    /// Zero until the command has started.
    pub number: i32,
    /// Only other groups of the command are left, and a stranger may get this number.
    pub has_ended: bool,
}

impl Order {
    pub(super) fn encode(self, mark: u64) -> [u8; ORDER_BYTES] {
        let number = |id: i32| u64::from(id.unsigned_abs());
        let (kind, id, [third, fourth]) = match self {
            Self::Watch { group, kill_at } => {
                (if group.has_ended { WATCH_REST } else { WATCH }, group.number, kill_at.0)
            }
            Self::Add(Known { id, session }) => {
                (ADD, id.number, [id.start, session.map_or(ANY_SESSION, number)])
            }
            Self::End => (WATCH, 0, [0, 0]),
        };
        let mut order = [0; ORDER_BYTES];
        for (bytes, number) in
            order.as_chunks_mut().0.iter_mut().zip([mark, kind << 32 | number(id), third, fourth])
        {
            *bytes = number.to_ne_bytes();
        }
        order
    }

    /// Also returns the mark.
    pub(super) fn decode(order: &[u8; ORDER_BYTES]) -> (u64, Self) {
        let [mark, second, third, fourth] = [0, 8, 16, 24].map(|at| {
            let mut number = [0; 8];
            number.copy_from_slice(&order[at..at + 8]);
            u64::from_ne_bytes(number)
        });
        let number = i32::try_from(second & u64::from(u32::MAX)).unwrap_or(0);
        let order = match (second >> 32, [third, fourth]) {
            (ADD, _) => {
                Self::Add(Known { id: ProcessId { number, start: third }, session: fourth.try_into().ok() })
            }
            (_, [0, 0]) => Self::End,
            (kind, moment) => Self::Watch {
                group: Group { number, has_ended: kind == WATCH_REST },
                kill_at: SharedMoment(moment),
            },
        };
        (mark, order)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orders_are_read_as_written() {
        let kill_at = SharedMoment([1_234_567, 7_654_321]);
        let watch = |has_ended| Order::Watch { group: Group { number: 4_321, has_ended }, kill_at };
        let add = |session| Order::Add(Known { id: ProcessId { number: 7, start: 0 }, session });
        for order in [watch(false), watch(true), add(None), add(Some(0)), Order::End] {
            assert_eq!(Order::decode(&order.encode(u64::MAX)), (u64::MAX, order));
        }
    }
}
