//! Clusters whose only daemons are the sidecars of short jobs. Each serves for a few seconds, and is then killed or
//! stops gracefully. Often none runs. This goes on after the other faults, to the end of the run.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;

use crate::judge::Judge;
use crate::random::Random;
use crate::world::daemon::{SimDaemon, SimDaemons};
use crate::world::{ENVIRONMENT, World};

/// Shortest time for which a daemon serves, in milliseconds.
const LIFE_MS_MIN: u64 = 200;

/// One job after the other.
struct Jobs {
    world: World,
    daemons: Arc<SimDaemons>,
    judge: Arc<Judge>,
    random: Random,
    /// By how much a life may be longer than the shortest, in milliseconds.
    life_ms: u64,
    /// Longest time between two jobs, in milliseconds.
    gap_ms: u64,
    /// Daemons that are killed, in percent.
    killed: u64,
}

/// Ends each running daemon soon, and lets others follow it.
pub fn start(world: &World, daemons: &Arc<SimDaemons>, judge: &Arc<Judge>, random: &mut Random) {
    let life_ms = [1_500, 4_000][random.index(2)];
    let gap_ms = [200, 3_000, 10_000][random.index(3)];
    // If daemons were always killed before their first report, nothing could end a lease.
    let killed = [0, 30, 60][random.index(3)];
    for first in daemons.living() {
        let daemons = daemons.clone();
        let judge = judge.clone();
        let random = world.fork();
        let jobs = Jobs { world: world.clone(), daemons, judge, random, life_ms, gap_ms, killed };
        world.spawn(ENVIRONMENT, jobs.run(first).boxed());
    }
}

impl Jobs {
    async fn run(mut self, mut daemon: Arc<SimDaemon>) {
        loop {
            self.live(&daemon).await;
            self.world.sleep(Duration::from_millis(self.random.below(self.gap_ms))).await;
            daemon = self.daemons.add(&mut self.random);
        }
    }

    async fn live(&mut self, daemon: &SimDaemon) {
        let number = daemon.actor.0;
        self.judge.log(format_args!("FAULT     daemon {number} starts"));
        self.judge.lateness(|rule| rule.starts(number, self.world.now()));
        self.world.sleep(Duration::from_millis(LIFE_MS_MIN + self.random.below(self.life_ms))).await;
        let is_graceful = !self.random.chance(self.killed);
        if is_graceful {
            let rest = daemon.cluster.overdue_for();
            self.judge.log(format_args!("FAULT     daemon {number} stops; to measure: {rest:?}"));
            daemon.stop().await;
        }
        self.judge.log(format_args!("FAULT     daemon {number} ends"));
        self.daemons.remove(daemon);
        self.judge.lateness(|rule| rule.ends(number, self.world.now(), is_graceful));
    }
}
