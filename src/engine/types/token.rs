//! [`Token`] (a hybrid logical clock, Kulkarni et al. 2014) and [`Ballot`] (CASPaxos). Pure.
//!
//! A token has 53 bits: 41 for milliseconds since 2024-01-01 and 12 for a counter. So a Lua double
//! and JavaScript can hold it exactly. A new token is higher than every token that the daemon has
//! seen. Safety does not depend on the time in it.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::types::ids::ProposerId;

/// The start of token time, 2024-01-01T00:00:00Z, in Unix milliseconds.
pub const EPOCH_UNIX_MS: u64 = 1_704_067_200_000;
const COUNTER_BITS: u32 = 12;

/// A logical timestamp below 2^53. Also used as fencing token.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Token(u64);

impl Token {
    /// Lower than every token that is created.
    pub const ZERO: Token = Token(0);
    /// The highest token: 2^53 − 1.
    pub const MAX: Token = Token((1 << 53) - 1);

    /// No clock moves tokens beyond this one, a time in 2085. That leaves 2^50 tokens for counting.
    pub const BY_CLOCK_MAX: Token = Token(7 << 50);

    /// Returns `None` if `value` is above [`Token::MAX`].
    pub fn new(value: u64) -> Option<Self> {
        (value <= Self::MAX.0).then_some(Self(value))
    }

    /// The lowest token of a millisecond of wall-clock time. Times before 2024 give the lowest
    /// token of all.
    pub fn at_unix_ms(unix_ms: u64) -> Self {
        let ms = unix_ms.saturating_sub(EPOCH_UNIX_MS);
        Self((ms << COUNTER_BITS).clamp(1, Self::MAX.0))
    }

    /// The token `count` higher, at most [`Token::MAX`].
    pub fn plus(self, count: u64) -> Self {
        Self(self.0.saturating_add(count).min(Self::MAX.0))
    }

    /// The token with the same counter, `ms` milliseconds later.
    pub fn later_by_ms(self, ms: u64) -> Self {
        self.plus(ms << COUNTER_BITS)
    }

    /// The wall-clock time in the token, in Unix milliseconds. For display and estimates.
    pub fn unix_ms(self) -> u64 {
        EPOCH_UNIX_MS + (self.0 >> COUNTER_BITS)
    }

    /// Wall-clock time between two tokens; zero if `earlier` is not earlier.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_millis((self.0 >> COUNTER_BITS).saturating_sub(earlier.0 >> COUNTER_BITS))
    }

    /// The token as a number.
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The number of a proposal: `(token, proposer)`, compared in this order. A ballot is used for at
/// most one value.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ballot {
    /// The logical time.
    pub token: Token,
    /// The daemon that made the ballot. Decides between equal tokens.
    pub proposer: ProposerId,
}

impl Ballot {
    /// Lower than every real ballot. Also the vid of a register that does not exist.
    pub const ZERO: Ballot = Ballot { token: Token::ZERO, proposer: ProposerId(0) };
    /// Higher than every real ballot.
    pub const MAX: Ballot = Ballot { token: Token::MAX, proposer: ProposerId(u64::MAX) };
    /// Length of [`Ballot::to_bytes`].
    pub const BYTES: usize = 16;

    /// Whether a value was stored under this ballot without a prepare. It is below all other
    /// ballots, and its value needs all N nodes instead of a quorum
    /// (`docs/reference/old-data.md#fast-ballots`).
    pub fn is_fast(self) -> bool {
        self.token == Token::ZERO && self != Self::ZERO
    }

    /// Encodes token and proposer as big-endian numbers, so the bytes sort like ballots.
    pub fn to_bytes(self) -> [u8; Self::BYTES] {
        let mut bytes = [0; Self::BYTES];
        bytes[..8].copy_from_slice(&self.token.0.to_be_bytes());
        bytes[8..].copy_from_slice(&self.proposer.0.to_be_bytes());
        bytes
    }

    /// Decodes the output of [`Ballot::to_bytes`]. `None` if it is invalid.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (token, proposer) = bytes.split_first_chunk::<8>()?;
        Some(Self {
            token: Token::new(u64::from_be_bytes(*token))?,
            proposer: ProposerId(u64::from_be_bytes(proposer.try_into().ok()?)),
        })
    }
}

impl fmt::Display for Ballot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.token, self.proposer)
    }
}

impl fmt::Debug for Ballot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// Creates tokens, each higher than all that this daemon has created or seen.
#[derive(Debug, Default)]
pub struct TokenClock {
    last: AtomicU64,
}

impl TokenClock {
    /// The next token: the wall-clock time if that is high enough, otherwise one above the highest
    /// known token.
    pub fn next(&self, wall_unix_ms: u64) -> Token {
        let floor = Token::at_unix_ms(wall_unix_ms).min(Token::BY_CLOCK_MAX).0;
        let advance = |last: u64| (last + 1).max(floor).min(Token::MAX.0);
        let last = self
            .last
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |last| Some(advance(last)))
            .expect("the update never declines");
        Token(advance(last))
    }

    /// The highest token that this daemon has created or seen.
    pub fn last(&self) -> Token {
        Token(self.last.load(Ordering::Relaxed))
    }

    /// Records a token that another daemon created.
    pub fn observe(&self, token: Token) {
        self.last.fetch_max(token.0, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_grow_even_if_the_clock_goes_back() {
        let clock = TokenClock::default();
        let first = clock.next(EPOCH_UNIX_MS + 1_000);
        assert_eq!(first.get(), 1_000 << 12);
        assert_eq!(clock.next(EPOCH_UNIX_MS).get(), first.get() + 1);
        clock.observe(Token(first.get() + 100));
        assert_eq!(clock.next(EPOCH_UNIX_MS).get(), first.get() + 101);
    }

    #[test]
    fn tokens_stay_below_2_to_the_53() {
        assert_eq!(Token::new(1 << 53), None);
        assert_eq!(Token::at_unix_ms(u64::MAX), Token::MAX);
        assert_ne!(Token::at_unix_ms(0), Token::ZERO);
        let clock = TokenClock::default();
        assert!(clock.next(u64::MAX) < clock.next(u64::MAX), "no clock uses up the tokens");
    }

    #[test]
    fn ballots_and_their_bytes_sort_alike() {
        let ballot = |token, proposer| Ballot { token: Token(token), proposer: ProposerId(proposer) };
        let ordered = [Ballot::ZERO, ballot(1, 9), ballot(2, 1), ballot(2, 2), ballot(256, 0)];
        for pair in ordered.windows(2) {
            assert!(pair[0] < pair[1] && pair[0].to_bytes() < pair[1].to_bytes());
        }
        for ballot in ordered {
            assert_eq!(Ballot::from_bytes(&ballot.to_bytes()), Some(ballot));
        }
        assert_eq!(Ballot::from_bytes(&[0; 15]), None);
        assert_eq!(Ballot::from_bytes(&[0xff; 16]), None);
    }
}
