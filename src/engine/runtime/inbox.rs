//! [`Inbox`]: a queue with many senders and one receiver that can wait for several items at once.
//!
//! A channel wakes its receiver for each message. A protocol round needs a quorum of answers, so
//! waking it for the first one would be wasted work. The inbox also keeps its memory, instead of
//! allocating for each item.

use std::collections::VecDeque;
use std::future;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::{Mutex, MutexGuard};

/// The receiving end.
#[derive(Debug)]
pub struct Inbox<T>(Arc<Shared<T>>);

/// The sending end. Cheap to clone.
#[derive(Debug)]
pub struct InboxSender<T>(Arc<Shared<T>>);

#[derive(Debug)]
struct Shared<T>(Mutex<Contents<T>>);

#[derive(Debug)]
struct Contents<T> {
    items: VecDeque<T>,
    /// No more items come in, or the receiver is gone.
    closed: bool,
    /// The waiting receiver, and how many items it waits for.
    waiting: Option<(Waker, usize)>,
}

impl<T> Shared<T> {
    fn contents(&self) -> MutexGuard<'_, Contents<T>> {
        self.0.lock()
    }

    fn close(&self) {
        let mut contents = self.contents();
        contents.closed = true;
        let woken = contents.waiting.take();
        drop(contents);
        if let Some((waker, _)) = woken {
            waker.wake();
        }
    }
}

impl<T> Inbox<T> {
    /// Creates an empty inbox that holds `capacity` items before it allocates again.
    pub fn with_capacity(capacity: usize) -> Self {
        let items = VecDeque::with_capacity(capacity);
        Self(Arc::new(Shared(Mutex::new(Contents { items, closed: false, waiting: None }))))
    }

    /// Creates a sending end.
    pub fn sender(&self) -> InboxSender<T> {
        InboxSender(self.0.clone())
    }

    /// Removes the first item, if there is one.
    pub fn take(&self) -> Option<T> {
        self.0.contents().items.pop_front()
    }

    /// Moves all items to the end of `taken`. Returns false if the inbox is closed.
    pub fn take_all(&self, taken: &mut VecDeque<T>) -> bool {
        let mut contents = self.0.contents();
        taken.append(&mut contents.items);
        !contents.closed
    }

    /// Waits for the next item. Returns `None` once the inbox is closed and empty. If it is empty
    /// now, the receiver is woken when it has `enough` items or an urgent one.
    pub fn next(&self, enough: usize) -> impl Future<Output = Option<T>> + Unpin + '_ {
        future::poll_fn(move |context| self.poll_next(context, enough))
    }

    fn poll_next(&self, context: &mut Context<'_>, enough: usize) -> Poll<Option<T>> {
        let mut contents = self.0.contents();
        match contents.items.pop_front() {
            Some(item) => Poll::Ready(Some(item)),
            None if contents.closed => Poll::Ready(None),
            None => {
                contents.waiting = Some((context.waker().clone(), enough));
                Poll::Pending
            }
        }
    }
}

impl<T> Drop for Inbox<T> {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl<T> Clone for InboxSender<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> InboxSender<T> {
    /// Adds an item. An urgent one wakes the receiver at once.
    ///
    /// # Errors
    /// Returns the item if the inbox is closed.
    pub fn put(&self, item: T, is_urgent: bool) -> Result<(), T> {
        let mut contents = self.0.contents();
        if contents.closed {
            return Err(item);
        }
        contents.items.push_back(item);
        let there = contents.items.len();
        let woken = contents.waiting.take_if(|(_, enough)| is_urgent || there >= *enough);
        drop(contents);
        if let Some((waker, _)) = woken {
            waker.wake();
        }
        Ok(())
    }

    /// Whether the receiver is gone, or takes no more items.
    pub fn is_closed(&self) -> bool {
        self.0.contents().closed
    }

    /// Closes the inbox for all senders.
    pub fn close(&self) {
        self.0.close();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use futures::task::{ArcWake, waker};
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[derive(Default)]
    struct Wakes(AtomicUsize);

    impl ArcWake for Wakes {
        fn wake_by_ref(this: &Arc<Self>) {
            this.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn receiver_wakes_for_enough_items_urgent_ones_and_the_end() {
        let wakes = Arc::new(Wakes::default());
        let waker = waker(wakes.clone());
        let mut context = Context::from_waker(&waker);
        let woken = || wakes.0.swap(0, Ordering::Relaxed);
        let inbox = Inbox::with_capacity(1);
        let sender = inbox.sender();
        let mut next = |enough| inbox.next(enough).poll_unpin(&mut context);
        assert_eq!(next(2), Poll::Pending);
        assert_eq!((sender.put(1, false), woken()), (Ok(()), 0));
        assert_eq!((sender.clone().put(2, false), woken()), (Ok(()), 1));
        assert_eq!((sender.put(3, false), woken()), (Ok(()), 0), "it is awake already");
        assert_eq!(
            [next(2), next(2), next(2), next(2)].map(|next| next.is_pending()),
            [false, false, false, true]
        );
        assert_eq!((sender.put(4, true), woken()), (Ok(()), 1));
        assert_eq!((next(1), next(9)), (Poll::Ready(Some(4)), Poll::Pending));
        sender.put(5, false).unwrap();
        sender.close();
        assert_eq!(woken(), 1);
        assert_eq!(sender.put(6, true), Err(6));
        assert_eq!((next(9), next(9)), (Poll::Ready(Some(5)), Poll::Ready(None)));
    }

    #[test]
    fn items_are_taken_in_order_until_closed() {
        let inbox = Inbox::with_capacity(0);
        let sender = inbox.sender();
        let mut taken = VecDeque::from([1]);
        sender.put(2, false).unwrap();
        sender.put(3, false).unwrap();
        assert!(inbox.take_all(&mut taken));
        assert_eq!(taken, [1, 2, 3]);
        sender.close();
        assert!(!inbox.take_all(&mut taken));
        let inbox = Inbox::with_capacity(0);
        let sender = inbox.sender();
        drop(inbox);
        assert_eq!(sender.put(1, false), Err(1));
    }
}
