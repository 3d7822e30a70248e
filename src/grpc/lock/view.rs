//! `GetLock`, `ListLocks` and `WatchLock`.

use futures::StreamExt;
use prost::Message;
use tonic::Status;

use super::lock_name;
use crate::grpc::call::{Call, StreamCall, failed};
use crate::grpc::fields::{
    Fields, ListRequest, PAGE_BYTES_MAX, ValidationLimits, duration, page_token_from, timestamp,
};
use crate::grpc::handler::Events;
use crate::grpc::violation::Invalid;
use crate::lock::{self, Contention, HolderView};
use crate::proto::v1;
use crate::types::token::Token;

/// The holders of a lock and the number of waiters.
pub async fn get_lock(call: Call<'_>, request: v1::GetLockRequest) -> Result<v1::GetLockResponse, Status> {
    let name = call.parse(request.name, lock_name)?;
    let lock = call.api.locks.get(&name, call.deadline()).await.map_err(failed)?;
    Ok(v1::GetLockResponse { lock: Some(lock_view(&lock)) })
}

/// The locks that are held or waited for.
pub async fn list_locks(
    call: Call<'_>,
    request: v1::ListLocksRequest,
) -> Result<v1::ListLocksResponse, Status> {
    let ListRequest { prefix, page_size, after } = call.parse(request, parse_list)?;
    let page = call.api.locks.list(&prefix, page_size, &after, call.deadline()).await;
    Ok(lock_page(&page.map_err(failed)?))
}

/// The holder of a lock, and each change.
pub fn watch_lock(
    call: &StreamCall,
    request: v1::WatchLockRequest,
) -> Result<Events<v1::WatchLockResponse>, Status> {
    let name = call.api.parse(request.name, lock_name)?;
    let events = call.api.locks.watch(name).map(|event| match event {
        Ok(change) => {
            Ok(v1::WatchLockResponse { holder: change.holder.as_ref().map(holder), heartbeat: None })
        }
        Err(error) => Err(failed(error)),
    });
    Ok(call.until_stopping(events))
}

fn parse_list(request: v1::ListLocksRequest, limits: &ValidationLimits) -> Result<ListRequest, Invalid> {
    let mut fields = Fields::new(limits);
    let parsed = fields.list(&request.prefix, request.page_size, &request.page_token);
    fields.finish(parsed)
}

pub(super) fn contention(contention: &Contention, rank: Token) -> v1::Contention {
    v1::Contention {
        holder: contention.holder.as_ref().map(holder),
        waiters: contention.waiters,
        holders: contention.holders,
        limit: contention.limit,
        rank: rank.get(),
        out_of_memory: contention.lacks_memory,
    }
}

fn holder(holder: &HolderView) -> v1::Holder {
    v1::Holder {
        owner: holder.owner.as_str().to_owned(),
        fencing_token: holder.token.get(),
        ttl: Some(duration(holder.ttl)),
        remaining: Some(duration(holder.remaining)),
        acquire_time: Some(timestamp(holder.token.unix_ms())),
        attributes: holder.attributes.iter().cloned().collect(),
        shared: holder.is_shared,
        released: holder.is_released,
    }
}

/// A lock for `GetLock` and `ListLocks`.
fn lock_view(view: &lock::LockView) -> v1::Lock {
    v1::Lock {
        name: view.name.as_str().to_owned(),
        holders: view.holders.iter().map(holder).collect(),
        waiters: view.waiters,
        nodes: view.nodes.iter().map(|node| u32::from(node.0)).collect(),
        limit: view.limit,
    }
}

/// A page of `ListLocks`. It ends early if it would be larger than clients accept.
fn lock_page(page: &lock::LockPage) -> v1::ListLocksResponse {
    let mut bytes = 0;
    let fits = |view: &&lock::LockView| {
        bytes += lock_view(view).encoded_len();
        bytes <= PAGE_BYTES_MAX
    };
    let count = page.locks.iter().take_while(fits).count();
    // A single entry is far below the limit, so a shortened page is never empty.
    let next = if count < page.locks.len() { Some(&page.locks[count - 1].name) } else { page.next.as_ref() };
    v1::ListLocksResponse {
        locks: page.locks[..count].iter().map(lock_view).collect(),
        next_page_token: next.map(|name| page_token_from(name.as_str())).unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::client::reason::Reason;
    use crate::grpc::fields::page_token_to_name;
    use crate::grpc::fields::testing::{refused, wire};
    use crate::types::ids::{LockName, NodeIndex, Owner};
    use crate::types::token::Token;

    #[test]
    fn list_requests_are_parsed() {
        let page = lock::LockPage { locks: vec![], next: Some(LockName::parse("a/ü?").unwrap()) };
        let token = lock_page(&page).next_page_token;
        assert!(token.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_'), "{token}");
        let with = |prefix: &str, page_size, page_token: &str| {
            let prefix = prefix.to_owned();
            let page_token = page_token.to_owned();
            parse_list(v1::ListLocksRequest { prefix, page_size, page_token }, &ValidationLimits::default())
        };
        let parsed = with("a/", 0, &token).unwrap();
        assert_eq!((parsed.after.as_str(), parsed.page_size), ("a/ü?", 100));
        assert_eq!(with("", 5000, "").unwrap().page_size, 1000);
        assert_eq!(refused(with("", -1, "")), [("page_size", Reason::InvalidPageSize)]);
        assert_eq!(refused(with("a\n", 0, "")), [("prefix", Reason::InvalidName)]);
        for bad in ["!", "====", "AA", "_w", &"A".repeat(2000)] {
            assert_eq!(refused(with("", 0, bad)), [("page_token", Reason::InvalidPageToken)], "{bad}");
        }
        assert_eq!(refused(with("b/", 0, &token)), [("page_token", Reason::InvalidPageToken)]);
    }

    fn holder_view() -> HolderView {
        HolderView {
            owner: Owner::parse("pod-7").unwrap(),
            token: Token::at_unix_ms(1_704_067_200_123),
            is_shared: false,
            is_released: false,
            ttl: Duration::from_secs(30),
            remaining: Duration::from_millis(1500),
            attributes: vec![("host".to_owned(), "a".to_owned())],
        }
    }

    #[test]
    fn large_page_ends_early_and_can_be_continued() {
        let view = |i: u32| {
            let attributes = vec![("note".to_owned(), "x".repeat(4092))];
            let holders = vec![HolderView { attributes, ..holder_view() }];
            let name = LockName::parse(&format!("{i:04}")).unwrap();
            lock::LockView { name, holders, limit: 1, waiters: 0, waiting: vec![], nodes: vec![] }
        };
        let page = lock::LockPage { locks: (0..1000).map(view).collect(), next: None };
        let wire = lock_page(&page);
        assert!(wire.locks.len() < 1000 && wire.encoded_len() < 4 << 20, "{}", wire.locks.len());
        let next = page_token_to_name(&wire.next_page_token).unwrap();
        assert_eq!(next.as_str(), wire.locks.last().unwrap().name);
    }

    #[test]
    fn lock_view_has_its_holders() {
        let released = HolderView { is_released: true, ..holder_view() };
        let view = lock::LockView {
            name: LockName::parse("orders").unwrap(),
            holders: vec![holder_view(), released],
            limit: 2,
            waiters: 3,
            waiting: vec![],
            nodes: vec![NodeIndex(0), NodeIndex(2)],
        };
        let shown = lock_view(&view);
        assert_eq!((shown.waiters, shown.nodes), (3, vec![0, 2]));
        assert_eq!(shown.holders.iter().map(|holder| holder.released).collect::<Vec<_>>(), [false, true]);
        let holder = &shown.holders[0];
        assert_eq!(holder.remaining, wire(1, 500_000_000));
        let since = prost_types::Timestamp { seconds: 1_704_067_200, nanos: 123_000_000 };
        assert_eq!(holder.acquire_time, Some(since));
        assert_eq!(holder.attributes, [("host".to_owned(), "a".to_owned())].into());
    }
}
