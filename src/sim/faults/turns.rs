//! Turns are hints, so no guarantee may depend on them. These faults grant them at random, and kill daemons in them.

use std::sync::Arc;
use std::time::Duration;

use crate::random::Random;
use crate::world::World;
use crate::world::daemon::SimDaemons;

/// Enough to meet each phase of a turn, and few enough to leave a crowd.
const DEATHS_MAX: u32 = 3;

/// Disturbs the daemons that wait for turns, for this long.
pub async fn disturb(world: World, daemons: Arc<SimDaemons>, length: Duration, mut random: Random) {
    let until = world.now() + length;
    let percent = random.below(100);
    let mut deaths = 0;
    while world.now() < until {
        world.sleep(Duration::from_millis(1 + random.below(20))).await;
        let Some(daemon) = daemons.pick(&mut random).filter(|_| random.chance(percent)) else { continue };
        let crowding = &daemon.cluster.crowding;
        let Some(&first) = crowding.waits().first() else { continue };
        if deaths == DEATHS_MAX || daemons.living().len() < 4 || random.chance(95) {
            crowding.waits().iter().for_each(|number| crowding.on_wake(&format!("{number}:0"), daemon.now()));
            continue;
        }
        while crowding.waits().contains(&first) && world.now() < until {
            world.sleep(Duration::from_millis(1 + random.below(4))).await;
        }
        deaths += 1;
        daemons.kill(&daemon);
        daemons.restart_dead(&mut random);
    }
}
