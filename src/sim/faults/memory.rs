//! Servers that are full for a while, each in its own way. Calls may be refused then, but no guarantee may suffer.

use std::sync::Arc;
use std::time::Duration;

use majorityd_engine::node::embedded::Shortage;

use crate::random::Random;
use crate::world::World;
use crate::world::host::Host;

/// Changes the servers' memory again and again, for this long.
pub async fn fill(world: World, hosts: Vec<Arc<Host>>, length: Duration, mut random: Random) {
    let until = world.now() + length;
    while world.now() < until {
        let share = random.below(150);
        for host in &hosts {
            // A reserve of up to 20 names, within the margin or beyond it.
            let max = 1_000 + random.below(800_000);
            let full = Shortage::Exceeds { used: max / 100 * (101 + random.below(20)), max };
            host.server.set_shortage(if random.below(100) < share { full } else { Shortage::None });
        }
        world.sleep(Duration::from_millis(1 + random.below(5_000)).min(until.since(world.now()))).await;
    }
    hosts.iter().for_each(|host| host.server.set_shortage(Shortage::None));
}
