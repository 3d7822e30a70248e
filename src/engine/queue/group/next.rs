//! Finds the first blocked item of a group, by the indexes of a quorum.

use super::{Group, GroupTurn};
use crate::consensus::register::{RegisterError, merge_names};
use crate::node::operation::{MemberPosition, member_to_text};
use crate::queue::index::census_request;
use crate::queue::index::listing::full_lists;
use crate::queue::item::{Standing, blocked_position, parse_member};
use crate::queue::switches;
use crate::types::duration::millis;
use crate::types::token::Token;

/// Members on the first page. Usually the first one is the answer.
const FIRST_PAGE: usize = 4;
/// Members on further pages, which are needed only if a node has missed changes.
const PAGE: usize = 512;
/// The digits at the start of a member that are the same in a whole group.
const GROUP_DIGITS: usize = 8;

impl Group<'_> {
    /// A blocked item that no acknowledged one comes before.
    pub(super) async fn next(&self) -> Result<Option<GroupTurn>, RegisterError> {
        let mut previous = None;
        while let Some((found, is_certain)) = self.scan().await? {
            // A scan that began after the item was put has met all items that were put before it.
            if switches::is_next_in_group(is_certain || previous.as_ref() == Some(&found)) {
                return Ok(Some(found));
            }
            previous = Some(found);
        }
        Ok(None)
    }

    /// The first blocked item, and whether a quorum has it on the first page. One of these nodes has each
    /// earlier item, too.
    async fn scan(&self) -> Result<Option<(GroupTurn, bool)>, RegisterError> {
        let (mut after, mut limit) = (None, FIRST_PAGE);
        loop {
            let size = self.registers.cluster().size();
            let lists = self.page(after, limit).await?;
            let (page, last) = merge_names(full_lists(lists.clone(), limit), usize::MAX);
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
            if last.is_none() {
                return Ok(None);
            }
            (after, limit) = (last, PAGE);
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
    async fn blocked(&self, member: &str) -> Result<Option<GroupTurn>, RegisterError> {
        let Some((order, id)) = parse_member(member) else { return Ok(None) };
        let item = self.index.items.inspect(self.queue, &id, self.deadline).await?.item;
        let item = item.filter(|item| item.order == order && item.content.group.as_ref() == Some(self.group));
        Ok(match item.map(|item| item.standing) {
            Some(Standing::Blocked { entry }) => Some(GroupTurn { id, entry }),
            Some(Standing::First { .. } | Standing::Outside) | None => None,
        })
    }
}
