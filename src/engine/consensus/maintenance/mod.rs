//! Maintenance: background tasks that keep the nodes consistent.
//!
//! * [`membership`]: keeps the member list.
//! * [`join`]: copies the cluster's data to a node that has lost its data, and makes it a member
//!   again.
//! * [`resize`]: begins to add or remove a node. A join completes the one, and `drain` the other.
//!   [`discovery`] finds the servers afterwards.
//! * [`recovery`]: recovers the cluster after too many nodes have lost their data.
//! * [`adoption`]: makes restored or moved servers a cluster of their own.
//! * [`reports`]: notes the changes that nodes have missed, and puts out nodes that are gone. With
//!   `catch_up`, which brings them these changes, and `standby`, which lets an unused daemon pause.
//! * [`anti_entropy`]: finds differences that no daemon has noted.
//! * [`garbage_collection`]: removes expired data, and registers that say nothing. With `own_garbage`, which
//!   removes those that this daemon has written. Both end in `removal`.
//! * [`linger()`]: keeps a daemon that stops until it has measured overdue leases.
//!
//! `walk` reads all data, `row` compares it, and `copy` stores the result. [`repair`], `damage`, `backdating`,
//! [`rounds`] and [`persistence`] are shared, too. [`start`] starts all tasks.

pub mod adoption;
pub mod anti_entropy;
mod backdating;
pub mod bootstrap;
mod catch_up;
mod copy;
mod damage;
pub mod discovery;
mod drain;
pub mod garbage_collection;
pub mod join;
mod linger;
pub mod membership;
mod noted_cluster;
mod own_garbage;
pub mod persistence;
pub mod recovery;
mod removal;
pub mod repair;
pub mod reports;
pub mod resize;
pub mod rounds;
mod row;
mod settings;
mod standby;
pub mod ttl_max;
pub mod upgrade;
mod walk;

use std::sync::Arc;

use futures::FutureExt;

use crate::consensus::cluster::Cluster;
use anti_entropy::{AntiEntropy, AntiEntropySettings};
use garbage_collection::GarbageCollector;
use membership::{Membership, MembershipSettings};
use reports::Reporter;

pub use garbage_collection::Sweeps;
pub use linger::linger;

/// The settings of all maintenance tasks.
#[derive(Clone, Copy, Debug, Default)]
pub struct MaintenanceSettings {
    /// The member list, joins and recovery.
    pub membership: MembershipSettings,
    /// Anti-entropy.
    pub comparing: AntiEntropySettings,
}

/// Starts the maintenance tasks. They run until the runtime stops.
pub fn start(cluster: &Arc<Cluster>, settings: MaintenanceSettings, sweeps: Sweeps) {
    let MaintenanceSettings { membership, comparing } = settings;
    let spawner = &cluster.runtime.spawner;
    spawner.spawn(Membership::new(cluster.clone(), membership).run().boxed());
    let MembershipSettings { out_after, roster_size, .. } = membership;
    spawner.spawn(Reporter { cluster: cluster.clone(), out_after, roster_size }.run().boxed());
    let collector = GarbageCollector::new(cluster.clone(), sweeps);
    spawner.spawn(collector.clone().run().boxed());
    spawner.spawn(AntiEntropy { collector, settings: comparing }.run().boxed());
}
