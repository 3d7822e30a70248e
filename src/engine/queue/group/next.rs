//! Finds the first blocked item of a group, by the indexes of a quorum.

use std::time::Duration;

use super::{Group, GroupTurn};
use crate::consensus::register::{Kind, RegisterError, merge_names};
use crate::node::operation::{Answer, MemberPosition, Operation, Record, member_to_text};
use crate::queue::index::census_request;
use crate::queue::index::listing::full_lists;
use crate::queue::item::{Item, ItemKind, Link, Standing, blocked_position, parse_member};
use crate::runtime::mutant;
use crate::types::duration::millis;
use crate::types::ids::ItemId;
use crate::types::token::Token;

/// Members on the first page. Usually the first one is the answer.
const FIRST_PAGE: usize = 4;
/// Members on further pages, which are needed only if a node has missed changes.
const PAGE: usize = 512;
/// The digits at the start of a member that are the same in a whole group.
pub const GROUP_DIGITS: usize = 8;

/// The first member of a group on one node, perhaps with its record.
type First = (String, Option<Box<Record>>);

/// An item that waits for the turn.
#[derive(Clone, Debug, PartialEq)]
pub struct Blocked {
    /// The turn that it gets.
    pub turn: GroupTurn,
    pub order: Token,
    pub after: Option<Link>,
}

impl Group<'_> {
    /// `None` unless the item is blocked in this group.
    pub fn as_blocked(&self, id: ItemId, item: Item) -> Option<Blocked> {
        let Standing::Blocked { entry } = item.standing else { return None };
        let blocked =
            Blocked { turn: GroupTurn { id, entry }, order: item.order, after: item.after.map(|link| *link) };
        (item.content.group.as_ref() == Some(self.group)).then_some(blocked)
    }

    /// Whether no index of a quorum has a blocked item.
    pub async fn is_empty(&self) -> Result<bool, RegisterError> {
        Ok(self.firsts(false).await?.iter().all(Option::is_none))
    }

    /// Like [`Group::next`] in one round trip, if a quorum has the same answer. Otherwise `None`.
    pub async fn peek(&self) -> Result<Option<Option<Blocked>>, RegisterError> {
        let firsts = self.firsts(true).await?;
        if firsts.iter().all(Option::is_none) {
            return Ok(Some(None));
        }
        let Some(Some((member, Some(record)))) = firsts.first() else { return Ok(None) };
        let is_agreed = firsts.iter().all(|first| {
            matches!(first, Some((same, Some(other))) if same == member && other.ballot == record.ballot && !other.copied)
        });
        let item = ItemKind::decode(record).ok().and_then(|value| value.item).filter(|_| is_agreed);
        Ok(parse_member(member).zip(item).and_then(|((_, id), item)| self.as_blocked(id, item)).map(Some))
    }

    async fn firsts(&self, with_record: bool) -> Result<Vec<Option<First>>, RegisterError> {
        let queue = self.queue.to_string();
        let due = blocked_position(self.group, Token::ZERO).due;
        let pick = |answer| if let Answer::FirstBlocked(first) = answer { Some(first) } else { None };
        self.registers
            .ask(
                &Operation::FirstBlocked { queue, due, with_record },
                pick,
                |_| Duration::ZERO,
                self.deadline,
            )
            .await
    }

    /// A blocked item that no acknowledged one comes before.
    pub async fn next(&self) -> Result<Option<Blocked>, RegisterError> {
        if let Some(next) = self.peek().await? {
            return Ok(next);
        }
        let mut previous = None;
        while let Some((found, is_certain)) = self.scan().await? {
            mutant!(FirstScanTrusted, let is_certain = true);
            // A scan that began after the item was put has met all items that were put before it.
            if is_certain || previous.as_ref() == Some(&found) {
                return Ok(Some(found));
            }
            previous = Some(found);
        }
        Ok(None)
    }

    /// The first blocked item, and whether a quorum has it on the first page. One of these nodes has each
    /// earlier item, too.
    async fn scan(&self) -> Result<Option<(Blocked, bool)>, RegisterError> {
        let mut after = None;
        let mut limit = FIRST_PAGE;
        loop {
            let size = self.registers.cluster().size();
            let lists = self.page(after, limit).await?;
            let page = merge_names(full_lists(lists.clone(), limit), usize::MAX);
            // A member that a quorum lacks is out of date, or its put has not been acknowledged.
            let quorum = size.quorum().max(self.registers.cluster().size().quorum());
            for member in &page.names {
                let missing = lists.iter().filter(|list| !list.contains(member)).count();
                if missing < quorum
                    && let Some(turn) = self.blocked(member).await?
                {
                    return Ok(Some((turn, missing == 0 && limit == FIRST_PAGE)));
                }
            }
            if page.next.is_none() {
                return Ok(None);
            }
            (after, limit) = (page.next, PAGE);
        }
    }

    /// The next members of the group at each node that answers.
    async fn page(&self, after: Option<String>, limit: usize) -> Result<Vec<Vec<String>>, RegisterError> {
        let position = blocked_position(self.group, Token::ZERO);
        let start = member_to_text(&position.order.0);
        let after = Some(MemberPosition {
            member: after.unwrap_or_else(|| start.clone()),
            due_unix_ms: millis(position.due),
        });
        let request = census_request(self.queue, position.set, limit, after);
        let answers = match limit {
            FIRST_PAGE => self.index.ask_fastest(request, self.deadline).await?,
            _ => self.index.ask(request, self.deadline).await?,
        };
        let is_of_group = |member: &String| member.starts_with(&start[..GROUP_DIGITS]);
        Ok(answers
            .into_iter()
            .map(|census| census.members.into_iter().take_while(is_of_group).collect())
            .collect())
    }

    /// Reads the item, because the index may be out of date.
    async fn blocked(&self, member: &str) -> Result<Option<Blocked>, RegisterError> {
        let Some((order, id)) = parse_member(member) else { return Ok(None) };
        let item = self.index.items.inspect(self.queue, &id, self.deadline).await?.item;
        Ok(item.filter(|item| item.order == order).and_then(|item| self.as_blocked(id, item)))
    }
}
