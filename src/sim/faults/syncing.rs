//! Servers that stop syncing each write for a while. Calls may be refused then, but no guarantee may suffer.

use std::sync::Arc;
use std::time::Duration;

use crate::random::Random;
use crate::world::World;
use crate::world::disk::DiskSettings;
use crate::world::host::Host;

const WEAK: [DiskSettings; 4] =
    [DiskSettings::EVERY_SECOND, DiskSettings::NO_SYNC, DiskSettings::THREADS, DiskSettings::HIDDEN];

/// Changes the servers' settings again and again, for this long.
pub async fn weaken(world: World, hosts: Vec<Arc<Host>>, length: Duration, mut random: Random) {
    let until = world.now() + length;
    while world.now() < until {
        let share = random.below(150);
        for host in &hosts {
            let weak = WEAK[random.index(WEAK.len())];
            host.disk.lock().settings = if random.below(100) < share { weak } else { DiskSettings::ALWAYS };
        }
        world.sleep(Duration::from_millis(1 + random.below(8_000)).min(until.since(world.now()))).await;
    }
    hosts.iter().for_each(|host| host.disk.lock().settings = DiskSettings::ALWAYS);
}
