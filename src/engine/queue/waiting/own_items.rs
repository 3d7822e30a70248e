//! [`OwnItems`]: the ready items of one queue that this daemon has put. Plain data.
//!
//! The put has left a promise for each of them, so the daemon leases them without a claim. They were
//! put after all other items that the daemon knows of. So a claim that finds nothing before the first of them
//! shows that nothing comes between them either.

use std::collections::{BTreeMap, BTreeSet};

use crate::node::operation::ItemOrder;
use crate::queue::ItemContent;
use crate::queue::item::{ITEM_BYTES, parse_order};
use crate::runtime::mutant;
use crate::types::ids::ItemId;
use crate::types::limits;
use crate::types::token::Token;

/// The most items that are remembered. A claim finds the others.
const ITEMS_MAX: usize = 10_000;
/// The most items of which the daemon remembers that it has leased them after a claim.
const LEASED_MAX: usize = 256;

/// An item that this daemon has put.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnItem {
    pub id: ItemId,
    /// Its size as part of an answer, in bytes.
    pub bytes: usize,
}

impl OwnItem {
    pub fn new(id: &ItemId, content: &ItemContent) -> Self {
        let attributes = content.attributes.iter().map(|(key, value)| key.len() + value.len());
        let group = content.group.as_ref().map_or(0, |group| group.as_str().len());
        Self { id: id.clone(), bytes: ITEM_BYTES + content.payload.len() + group + attributes.sum::<usize>() }
    }
}

/// The items, in the order of the queue.
#[derive(Default)]
pub struct OwnItems {
    items: BTreeMap<ItemOrder, OwnItem>,
    /// The token of the latest put.
    latest: Token,
    /// Items up to this token are left to claims.
    given_up: Token,
    /// A claim may find an item before the answer to its put arrives.
    leased: BTreeSet<(Token, ItemId)>,
}

/// The token that the put of an item drew.
pub fn token_of(place: ItemOrder) -> Token {
    parse_order(place).map_or(Token::ZERO, |(_, token)| token)
}

impl OwnItems {
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// The place of the first item.
    pub fn first(&self) -> Option<ItemOrder> {
        self.items.first_key_value().map(|(order, _)| *order)
    }

    /// Whether an item was put before this token.
    pub fn has_before(&self, token: Token) -> bool {
        self.items.keys().any(|place| token_of(*place) < token)
    }

    /// Adds an item. `false` if a claim has to find it.
    pub fn add(&mut self, place: ItemOrder, item: OwnItem) -> bool {
        let token = token_of(place);
        self.note_token(token);
        if self.leased.last().is_some_and(|(last, _)| token <= *last)
            && self.leased.remove(&(token, item.id.clone()))
        {
            return true;
        }
        if self.items.len() >= ITEMS_MAX {
            self.give_up();
        }
        let is_kept = token > self.given_up;
        self.items.extend(is_kept.then_some((place, item)));
        is_kept
    }

    /// Leaves all items that were put so far to claims.
    pub fn give_up(&mut self) {
        mutant!(OwnItemsKept, return);
        self.items.clear();
        self.given_up = self.latest;
    }

    /// Items up to this token count as put, although their answers may come later.
    pub fn note_token(&mut self, token: Token) {
        self.latest = self.latest.max(token);
    }

    /// An item of this daemon or another one is leased after a claim.
    pub fn note_leased(&mut self, order: Token, id: ItemId) {
        self.leased.insert((order, id));
        if self.leased.len() > LEASED_MAX {
            self.leased.pop_first();
        }
    }

    /// Removes an item that a claim has found.
    pub fn remove(&mut self, order: ItemOrder) {
        self.items.remove(&order);
    }

    /// Removes the first items: as many as are wanted and as fit into one answer, but at least one if
    /// there are any.
    pub fn take(&mut self, wanted: usize) -> Vec<OwnItem> {
        let mut taken = Vec::new();
        let mut bytes = 0;
        while taken.len() < wanted
            && let Some(first) = self.items.first_entry()
        {
            bytes += first.get().bytes;
            if !taken.is_empty() && bytes > limits::LIST_BYTES_MAX {
                break;
            }
            taken.push(first.remove());
        }
        taken
    }
}
