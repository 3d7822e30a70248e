//! Clients that acquire several locks at once: see [`super::locks`].

use std::sync::Arc;
use std::time::Duration;

use futures::future::{self, Either};
use majorityd_engine::lock::{
    AcquireAllRequest, AcquireRequest, Acquisition, JointAcquisition, JointLease, Lease, LockError, Terms,
};
use majorityd_engine::runtime::Moment;
use majorityd_engine::types::ids::{LockName, Owner};

use super::locks::{LockClient, Reason, Served, outcome};
use crate::world::daemon::SimDaemon;

impl LockClient {
    /// Acquires some of the locks in any order, and extends, releases or forgets them.
    pub(super) async fn work_on_several(&mut self, daemon: &Arc<SimDaemon>) -> Served {
        let all = self.all.options.names as usize;
        let count = 2 + self.random.index(all - 1);
        let picked = self.random.pick(all, count).into_iter();
        let names: Vec<_> =
            picked.map(|name| LockName::parse(&format!("n{name}")).expect("a good name")).collect();
        let AcquireRequest { owner, terms, wait, .. } = self.request(&names[0]);
        let unused = owner.is_none().then(|| self.unused_owner());
        let owner = owner.or_else(|| unused.clone());
        let asked = names.clone();
        let listed: Vec<_> = names.iter().map(LockName::as_str).collect();
        self.log(format_args!("asks daemon {} for {listed:?}, {terms:?}, wait {wait:?}", daemon.actor.0));
        self.set_activity(format!("waits for {listed:?} at daemon {}", daemon.actor.0));
        let request = AcquireAllRequest { names, owner, terms, wait, rank: None, attributes: vec![] };
        let locks = daemon.locks.clone();
        let deadline = daemon.now() + wait + Duration::from_secs(5);
        let call = daemon.call(async move { locks.acquire_all(request, deadline).await });
        let patience = self.patience();
        let patience = self.all.world.sleep(patience);
        let acquired = match future::select(Box::pin(call), patience).await {
            Either::Left((acquired, _)) => acquired,
            Either::Right(_) => None,
        };
        match acquired {
            Some(Ok(JointAcquisition::Acquired(lease))) => {
                self.use_all(daemon, lease).await;
                Served::Yes
            }
            other => {
                self.log(format_args!("does not get all locks: {}", outcome(&other)));
                if let (Some(owner), Some(Ok(JointAcquisition::Contended(..)))) = (unused, &other) {
                    self.expect_none_held(&owner, &asked).await;
                }
                Served::No
            }
        }
    }

    /// A unique name, with which the locks show the leftovers of a call.
    fn unused_owner(&mut self) -> Owner {
        // The name has the highest bits.
        Owner::unique(u128::from(self.random.bits()) << u64::BITS)
    }

    /// A daemon has answered that the client holds none of these locks.
    async fn expect_none_held(&mut self, owner: &Owner, names: &[LockName]) {
        for name in names {
            let Some(at) = self.another_daemon() else { return };
            let locks = at.locks.clone();
            let asked = name.clone();
            let deadline = at.now() + Duration::from_secs(3);
            let view = at.call(async move { locks.get(&asked, deadline).await }).await;
            let Some(Ok(view)) = view else { continue };
            if view.holders.iter().any(|holder| holder.owner == *owner && !holder.is_released) {
                let client = self.number;
                self.all.judge.violated(format!(
                    "client {client} was refused several locks, but {name} stays in its name"
                ));
            }
        }
    }

    /// The client can't get the second of two locks. It gives up half-way and asks another daemon at
    /// once, which refuses. The first lock must soon be free. Only without faults is that certain.
    pub(super) async fn give_up_and_ask_again(&mut self) {
        let terms =
            Terms { limit: self.all.options.locks.limit, ..Terms::exclusive(Duration::from_secs(10)) };
        let names = [0, 1].map(|name| LockName::parse(&format!("n{name}")).expect("a good name"));
        let Some(first) = self.another_daemon() else { return };
        let mut blocked = Vec::new();
        for _ in 0..terms.limit {
            let request = AcquireRequest {
                name: names[1].clone(),
                owner: Some(self.unused_owner()),
                terms,
                wait: Duration::ZERO,
                rank: None,
                attributes: vec![],
            };
            let locks = first.locks.clone();
            let deadline = first.now() + Duration::from_secs(5);
            if let Some(Ok(Acquisition::Acquired(lease))) =
                first.call(async move { locks.acquire(request, deadline).await }).await
            {
                blocked.push(lease);
            }
        }
        let owner = self.unused_owner();
        let mut was_refused = false;
        for wait in [Duration::from_secs(5), Duration::ZERO] {
            let Some(at) = self.another_daemon() else { continue };
            let request = AcquireAllRequest {
                names: names.to_vec(),
                owner: Some(owner.clone()),
                terms,
                wait,
                rank: None,
                attributes: vec![],
            };
            let locks = at.locks.clone();
            let deadline = at.now() + Duration::from_secs(5);
            self.log(format_args!("asks daemon {} as {owner:?} for {names:?}, wait {wait:?}", at.actor.0));
            let call = at.call(async move { locks.acquire_all(request, deadline).await });
            let patience = if wait.is_zero() { 5_000 } else { self.random.below(30) };
            let patience = self.all.world.sleep(Duration::from_millis(patience));
            let answer = match future::select(Box::pin(call), patience).await {
                Either::Left((answer, _)) => answer,
                Either::Right(_) => None,
            };
            self.log(format_args!("does not get all locks: {}", outcome(&answer)));
            was_refused = matches!(answer, Some(Ok(JointAcquisition::Contended(..))));
        }
        for lease in blocked {
            let locks = first.locks.clone();
            let deadline = first.now() + Duration::from_secs(5);
            first.call(async move { locks.release(&lease.name, lease.lease_id, deadline).await }).await;
        }
        if was_refused {
            self.all.world.sleep(Duration::from_secs(2)).await;
            self.expect_none_held(&owner, &names).await;
        }
    }

    async fn use_all(&mut self, daemon: &Arc<SimDaemon>, mut lease: JointLease) {
        let mut until = self.holds_all(daemon, &lease);
        self.set_activity("holds several locks".to_owned());
        self.pass(Duration::from_millis(1_500)).await;
        let names: Vec<_> = lease.locks.iter().map(|(name, _)| name.clone()).collect();
        if self.random.chance(50)
            && let Some(at) = self.another_daemon()
        {
            let locks = at.locks.clone();
            let names = names.clone();
            let deadline = at.now() + Duration::from_secs(2);
            let lease_id = lease.lease_id;
            let extended =
                at.call(async move { locks.extend_all(&names, lease_id, None, None, deadline).await }).await;
            match extended {
                Some(Ok(extended)) => {
                    lease = extended;
                    until = self.holds_all(&at, &lease);
                }
                Some(Err(LockError::LeaseLost { .. })) => return self.let_all_go(&lease, Reason::Lost),
                other => self.log(format_args!("could not extend all locks: {}", outcome(&other))),
            }
        }
        if self.random.chance(20) {
            self.log(format_args!("forgets about {} locks", names.len()));
            self.all.world.sleep_until(until).await;
            return self.let_all_go(&lease, Reason::Expired(until));
        }
        self.let_all_go(&lease, Reason::Released);
        let Some(at) = self.another_daemon() else { return };
        let locks = at.locks.clone();
        let lease_id = lease.lease_id;
        let deadline = at.now() + Duration::from_secs(3);
        let released = at.call(async move { locks.release_all(&names, lease_id, deadline).await }).await;
        self.log(format_args!("releases all locks: {}", outcome(&released)));
        if matches!(released, Some(Ok(_))) {
            each(&lease).for_each(|lease| self.over(&lease));
        }
    }

    fn holds_all(&self, daemon: &SimDaemon, lease: &JointLease) -> Moment {
        for lease in each(lease) {
            self.holds(daemon, &lease);
        }
        daemon.clock.global(lease.valid_until)
    }

    fn let_all_go(&self, lease: &JointLease, reason: Reason) {
        each(lease).for_each(|lease| self.lets_go(&lease, reason));
    }
}

/// The lease of each lock.
fn each(joint: &JointLease) -> impl Iterator<Item = Lease> {
    joint.locks.iter().map(|(name, token)| Lease {
        name: name.clone(),
        owner: joint.owner.clone(),
        lease_id: joint.lease_id.for_lock(name),
        token: *token,
        ttl: joint.ttl,
        valid_until: joint.valid_until,
    })
}
