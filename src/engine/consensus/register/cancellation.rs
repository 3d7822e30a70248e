//! [`Cancellation`]: the right to withdraw a change until it is sent.

use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

use crate::runtime::mutant;
use crate::types::token::Token;

/// Whether a change can still be withdrawn. The change and its caller share it.
#[derive(Debug, Default)]
pub struct Cancellation {
    state: AtomicU8,
    first_token: AtomicU64,
}

impl Cancellation {
    const OPEN: u8 = 0;
    /// An accept with the change was sent, or is about to be.
    const FROZEN: u8 = 1;
    const WITHDRAWN: u8 = 2;

    /// Withdraws the change. Returns `false` if it was sent already: then its outcome is open.
    pub fn withdraw(&self) -> bool {
        self.replace_open(Self::WITHDRAWN)
    }

    /// Whether the change has been withdrawn.
    pub fn is_withdrawn(&self) -> bool {
        self.state.load(Ordering::Acquire) == Self::WITHDRAWN
    }

    /// The token of the first accept that may have applied the change, once its round has ended.
    pub fn first_token(&self) -> Option<Token> {
        let is_sent = self.state.load(Ordering::Acquire) == Self::FROZEN;
        Token::new(self.first_token.load(Ordering::Relaxed)).filter(|_| is_sent)
    }

    /// Rules out a withdrawal, before the change is sent. Returns `false` if it was withdrawn
    /// already.
    pub(super) fn freeze(&self, first_token: Token) -> bool {
        self.first_token.store(first_token.get(), Ordering::Relaxed);
        mutant!(ChangesetThaws, return self.replace_open(Self::OPEN));
        self.replace_open(Self::FROZEN)
    }

    /// Allows a withdrawal again: the change was certainly not applied.
    pub fn reopen(&self) {
        let _ = self.state.compare_exchange(Self::FROZEN, Self::OPEN, Ordering::AcqRel, Ordering::Acquire);
    }

    /// Sets a state unless the other one was set before.
    fn replace_open(&self, state: u8) -> bool {
        let replaced = self.state.compare_exchange(Self::OPEN, state, Ordering::AcqRel, Ordering::Acquire);
        replaced.is_ok() || replaced == Err(state)
    }
}
