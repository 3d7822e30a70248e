//! [`Crowding`]: the registers at which this daemon has met others, and its rounds that wait for a turn
//! (`docs/internals/design/turns.md`). Plain data: `turn.rs` talks to the nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::channel::mpsc;
use parking_lot::Mutex;

use crate::node::operation::{RegisterKey, Urgency};
use crate::runtime::Moment;
use crate::types::ids::NodeIndex;
use crate::types::token::Token;

/// Begins the message that wakes a daemon for its turn, in the place of a register's kind.
pub const TURN_LETTER: char = 't';
/// How long rounds of a register wait for a turn at once, after one has met other daemons.
const CROWDED_FOR: Duration = Duration::from_secs(30);
/// At further registers, each round first has two conflicts.
const CROWDED_MAX: usize = 1_024;
/// How long a node is passed over after it has not answered. By then, a dead one counts as unreachable.
const SILENT_FOR: Duration = Duration::from_secs(2);
/// Without wake-ups, turns are slower than random pauses. So after this many lost ones in a row, the daemon takes no
/// turns for [`CROWDED_FOR`], or until one arrives.
const LOST_WAKE_UPS_MAX: u32 = 2;

/// What one daemon knows about turns.
#[derive(Default)]
pub struct Crowding(Mutex<State>);

#[derive(Default)]
struct State {
    crowded_until: BTreeMap<RegisterKey, Moment>,
    waits: BTreeMap<u64, (RegisterKey, mpsc::Sender<TurnEvent>)>,
    last_number: u64,
    silent_until: BTreeMap<NodeIndex, Moment>,
    lost_wake_ups: u32,
    deaf_until: Moment,
}

impl State {
    fn loses_wake_ups(&self, now: Moment) -> bool {
        now < self.deaf_until
    }
}

/// News for a round that waits.
pub(super) enum TurnEvent {
    /// Its turn has come. The daemon before it has used tokens up to this one.
    Granted(Token),
    /// An urgent change waits behind the round.
    Hurry(Urgency),
}

impl Crowding {
    /// A node has passed on `NUMBER:TOKEN` for a turn, or `:REGISTER` from a daemon that this one has outbid.
    pub fn on_wake(&self, message: &str, now: Moment) {
        let mut state = self.0.lock();
        (state.lost_wake_ups, state.deaf_until) = (0, Moment::ZERO);
        if let Some((kind, name)) = message.strip_prefix(':').and_then(|key| key.split_once(':'))
            && let Ok(kind @ 'a'..='z') = kind.parse()
        {
            drop(state);
            return self.set_crowded(&RegisterKey::new(kind, name), true, now);
        }
        let parse =
            |(number, token): (&str, &str)| Some((number.parse().ok()?, Token::new(token.parse().ok()?)?));
        let Some((number, token)) = message.split_once(':').and_then(parse) else { return };
        if let Some((_, events)) = state.waits.remove(&number) {
            // A clone has room even if the channel is full.
            let _ = events.clone().try_send(TurnEvent::Granted(token));
        }
    }

    /// The numbers of the current waits, so that the simulation can grant turns at random.
    #[cfg(debug_assertions)]
    pub fn waits(&self) -> Vec<u64> {
        self.0.lock().waits.keys().copied().collect()
    }

    pub(super) fn is_crowded(&self, key: &RegisterKey, now: Moment) -> bool {
        let state = self.0.lock();
        !state.loses_wake_ups(now) && state.crowded_until.get(key).is_some_and(|until| now < *until)
    }

    pub(super) fn set_crowded(&self, key: &RegisterKey, is_crowded: bool, now: Moment) {
        let all = &mut self.0.lock().crowded_until;
        all.remove(key);
        if is_crowded && all.len() >= CROWDED_MAX {
            all.retain(|_, until| now < *until);
        }
        if is_crowded && all.len() < CROWDED_MAX {
            all.insert(key.clone(), now + CROWDED_FOR);
        }
    }

    /// Returns the number of a new wait, and its events. [`Self::end_wait`] must follow.
    pub(super) fn begin_wait(&self, key: &RegisterKey) -> (u64, mpsc::Receiver<TurnEvent>) {
        let state = &mut *self.0.lock();
        let (sender, events) = mpsc::channel(1);
        state.last_number += 1;
        state.waits.insert(state.last_number, (key.clone(), sender));
        (state.last_number, events)
    }

    pub(super) fn end_wait(&self, number: u64) {
        self.0.lock().waits.remove(&number);
    }

    /// Makes the waits for this register urgent.
    pub(super) fn hurry(&self, key: &RegisterKey, urgency: Urgency) {
        for (_, events) in self.0.lock().waits.values().filter(|(of, _)| of == key) {
            let _ = events.clone().try_send(TurnEvent::Hurry(urgency));
        }
    }

    pub(super) fn may_ask(&self, node: NodeIndex, now: Moment) -> bool {
        let state = self.0.lock();
        !state.loses_wake_ups(now) && state.silent_until.get(&node).is_none_or(|until| *until <= now)
    }

    pub(super) fn note_silence(&self, node: NodeIndex, now: Moment) {
        self.0.lock().silent_until.insert(node, now + SILENT_FOR);
    }

    pub(super) fn note_lost_wake_up(&self, now: Moment) {
        let mut state = self.0.lock();
        state.lost_wake_ups = LOST_WAKE_UPS_MAX.min(state.lost_wake_ups + 1);
        if state.lost_wake_ups == LOST_WAKE_UPS_MAX {
            state.deaf_until = now + CROWDED_FOR;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crowded_registers_have_a_limit_and_an_end() {
        let crowding = Crowding::default();
        let key = |number: usize| RegisterKey::new('k', &number.to_string());
        (0..=CROWDED_MAX).for_each(|number| crowding.set_crowded(&key(number), true, Moment::ZERO));
        assert_eq!(
            [0, CROWDED_MAX].map(|number| crowding.is_crowded(&key(number), Moment::ZERO)),
            [true, false]
        );
        let later = Moment::ZERO + CROWDED_FOR;
        crowding.set_crowded(&key(CROWDED_MAX), true, later);
        assert_eq!([0, CROWDED_MAX].map(|number| crowding.is_crowded(&key(number), later)), [false, true]);
    }
}
