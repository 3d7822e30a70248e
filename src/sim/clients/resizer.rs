//! Adds, removes and replaces servers while the faults of a run go on.

use std::sync::Arc;
use std::time::Duration;

use majorityd_engine::consensus::maintenance::resize;

use super::locks::LockClients;
use crate::random::Random;

/// Longest pause between two requests, in milliseconds. Many come while the last one is under way.
const PAUSE_MS_MAX: u64 = 2_500;
const TIMEOUT: Duration = Duration::from_secs(3);

/// Makes requests until the faults are over.
pub async fn operate(clients: Arc<LockClients>, mut random: Random) {
    let LockClients { world, daemons, judge, options, .. } = &*clients;
    let end = world.now() + options.faults_for;
    let mut spare = options.nodes;
    let mut removals = 0;
    while world.now() < end {
        world.sleep(Duration::from_millis(random.below(PAUSE_MS_MAX))).await;
        let (Some(daemon), Some(view)) = (daemons.pick(&mut random), daemons.latest_view()) else { continue };
        let hosts = daemons.listed_hosts();
        let host_of = |wanted| hosts.iter().find(|(node, _)| Some(*node) == wanted).map(|(_, host)| *host);
        let own = hosts.iter().filter(|(_, host)| *host < options.nodes + options.spares);
        spare = own.fold(spare, |spare, (_, host)| spare.max(host + 1));
        let new = (spare < options.nodes + options.spares).then_some(spare);
        let old = Some(hosts[random.index(hosts.len())].1);
        // A removal with an unknown outcome may still happen.
        let may_shrink = view.list.servers.resize.is_none() && hosts.len() > options.nodes_min() + removals;
        let (add, remove) = match random.below(10) {
            0 => (host_of(view.list.servers.removing()), None),
            1 => (None, host_of(view.list.servers.adding())),
            2..=5 if may_shrink => (None, old),
            2..=6 => (new, None),
            _ => (new, new.and(old)),
        };
        if add.or(remove).is_none() {
            continue;
        }
        let cluster = daemon.cluster.clone();
        let deadline = daemon.now() + TIMEOUT;
        let [new, old] = [add, remove].map(|host| host.map(|host| host.to_string()));
        let begun = daemon
            .call(async move { resize::begin(&cluster, new.as_deref(), old.as_deref(), deadline).await })
            .await;
        match &begun {
            Some(Err(resize::ResizeError::Register(_))) | None => removals += usize::from(add.is_none()),
            Some(Err(resize::ResizeError::Unfit { .. })) => spare += 1,
            Some(_) => {}
        }
        judge.log(format_args!("RESIZE    {hosts:?}: add {add:?}, remove {remove:?}: {begun:?}"));
    }
}
