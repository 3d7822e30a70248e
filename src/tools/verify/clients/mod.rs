//! The clients: each makes calls until the run ends, and passes them to a check.

mod cluster;
mod counter;
mod items;
mod keys;
mod locks;
mod resting;
pub mod survivor;
mod timers;
pub mod unsynced;

use std::cell::Cell;

use majorityd_client::Daemons;

use super::caller::{Caller, starting_at};
use super::run::Run;
use super::space::Space;

/// Runs all clients. After the end of the run, they finish the items that are left.
pub async fn work(run: &Run, daemons: &Daemons, space: &Space) {
    // Clients of the same name begin at different daemons.
    let count = Cell::new(0);
    let callers = |wanted: usize| -> Vec<Caller<'_>> {
        let positions = count.replace(count.get() + wanted)..count.get();
        positions.map(|position| Caller::new(run, starting_at(daemons, position % daemons.count()))).collect()
    };
    futures::join!(
        locks::contend(run.name("lock"), 1, space, callers(3)),
        locks::contend(run.name("semaphore"), 2, space, callers(4)),
        keys::share(run.name("key"), space, callers(4)),
        keys::count(run.name("counter"), space, callers(1)),
        items::flow(space, callers(3), callers(3), callers(1)),
        timers::watch(space, callers(5)),
        resting::keep(space, callers(2)),
        cluster::compare(run, daemons, space),
        counter::share(run, daemons, space),
    );
}
