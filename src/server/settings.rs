//! Translates the configuration into the settings of each module.

use super::memory;
use crate::config::{FoundingPolicy, RecoveryPolicy, Settings};
use crate::consensus::maintenance::MaintenanceSettings;
use crate::consensus::maintenance::anti_entropy::AntiEntropySettings;
use crate::consensus::maintenance::membership::MembershipSettings;
use crate::consensus::maintenance::recovery::RecoveryMode;
use crate::grpc;
use crate::kv::KeySettings;
use crate::lock::LockSettings;
use crate::queue::QueueServiceSettings;
use crate::redis::{LiveCredentials, RedisOptions};
use crate::types::limits::{ATTRIBUTES_BYTES_MAX, NAME_BYTES_MAX, OPEN_FILES_SPARE};

/// What a gRPC message may contain besides its value or payload, in bytes.
const MESSAGE_SPARE_BYTES: usize = 1 << 20;

pub(super) fn lock_settings(settings: &Settings) -> LockSettings {
    LockSettings {
        waiters_per_name_max: settings.locks.waiters_per_name_max,
        waiters_max: settings.locks.waiters_max,
        offer_grace: settings.locks.offer_grace,
        poll_interval: settings.locks.look_interval,
        patience: settings.quorum.patience,
    }
}

pub(super) fn queue_settings(settings: &Settings) -> QueueServiceSettings {
    QueueServiceSettings {
        patience: settings.quorum.patience,
        poll_interval: settings.queues.look_interval,
        waiters_per_name_max: settings.queues.waiters_per_name_max,
        ttl_max: settings.locks.ttl_max,
        writes_bytes_max: writes_bytes_max(settings),
    }
}

pub(super) fn key_settings(settings: &Settings) -> KeySettings {
    KeySettings {
        patience: settings.quorum.patience,
        poll_interval: settings.keys.look_interval,
        writes_bytes_max: writes_bytes_max(settings),
    }
}

/// A daemon must be able to write the largest batch, however little memory it has.
fn writes_bytes_max(settings: &Settings) -> usize {
    memory::budget(settings).writes().max(grpc_settings(settings).limits.batch_bytes_max)
}

pub(super) fn maintenance_settings(settings: &Settings) -> MaintenanceSettings {
    let healing = &settings.healing;
    let recovery = match healing.recovery {
        Some(RecoveryPolicy::Automatic) => RecoveryMode::Automatic,
        Some(RecoveryPolicy::Available) => RecoveryMode::Available,
        Some(RecoveryPolicy::Manual) => RecoveryMode::Manual,
        None if settings.nodes.allow_data_loss => RecoveryMode::Automatic,
        None => RecoveryMode::Lossless,
    };
    MaintenanceSettings {
        membership: MembershipSettings {
            bootstrap: settings.cluster.bootstrap,
            founds_on_request: settings.cluster.founding == FoundingPolicy::Manual,
            requires_sync: !settings.nodes.allow_data_loss,
            ttl_max: settings.locks.ttl_max,
            ttl_default: settings.locks.ttl_default,
            join_rate: healing.join_rate,
            recovery,
            out_after: healing.out_after,
            ..MembershipSettings::default()
        },
        comparing: AntiEntropySettings { interval: healing.compare_interval, rate: healing.compare_rate },
    }
}

/// The connection settings of each configured node, in order.
pub(super) fn redis_options(settings: &Settings) -> impl Iterator<Item = RedisOptions> + '_ {
    let nodes = &settings.nodes;
    nodes.addresses.iter().map(move |address| {
        let (username, password) = nodes.credentials(address);
        RedisOptions {
            address: address.clone(),
            username: username.map(str::to_owned),
            password: password.cloned(),
            ca_file: nodes.tls.ca_file.clone(),
            client_pair: nodes.tls.cert_file.clone().zip(nodes.tls.key_file.clone()),
            live: LiveCredentials::default(),
            connect_timeout: nodes.connect_timeout,
            call_timeout: nodes.call_timeout,
            reconnect_delay_max: nodes.reconnect_delay_max,
            inspect_interval: nodes.inspect_interval,
            assume_noeviction: nodes.assume_noeviction,
        }
    })
}

pub(super) fn grpc_settings(settings: &Settings) -> grpc::Settings {
    let defaults = grpc::Settings::default();
    let bytes_max = settings.keys.value_bytes_max.max(settings.queues.payload_bytes_max);
    let limits = grpc::fields::ValidationLimits {
        ttl_min: settings.locks.ttl_min,
        ttl_max: settings.locks.ttl_max,
        ttl_default: settings.locks.ttl_default,
        key_ttl_max: settings.keys.ttl_max,
        value_bytes_max: settings.keys.value_bytes_max,
        payload_bytes_max: settings.queues.payload_bytes_max,
        // A batch may always have one value or item, however large.
        batch_bytes_max: defaults
            .limits
            .batch_bytes_max
            .max(bytes_max + NAME_BYTES_MAX + ATTRIBUTES_BYTES_MAX),
        ..defaults.limits.clone()
    };
    grpc::Settings {
        // The spare bytes also let through values that are slightly too large, so that the client
        // gets a precise error.
        message_bytes_max: defaults.message_bytes_max.max(bytes_max + MESSAGE_SPARE_BYTES),
        limits,
        deadline_default: settings.grpc.default_timeout,
        shutdown_grace: settings.grpc.shutdown_grace,
        connections_max: settings.grpc.max_connections as usize,
        calls_per_connection_max: settings.grpc.max_streams_per_connection as usize,
        waiters_max: settings.locks.waiters_max,
        memory: memory::budget(settings),
        operators: settings.http.listen,
        ..defaults
    }
}

/// The number of files that a daemon with `grpc.max_connections` connections has open.
pub(super) fn open_files_needed(settings: &Settings) -> u64 {
    u64::from(settings.grpc.max_connections) + OPEN_FILES_SPARE
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn explicit_recovery_wins_over_allow_data_loss() {
        for (allows_loss, recovery, expected) in [
            (false, None, RecoveryMode::Lossless),
            (true, None, RecoveryMode::Automatic),
            (false, Some(RecoveryPolicy::Automatic), RecoveryMode::Automatic),
            (true, Some(RecoveryPolicy::Manual), RecoveryMode::Manual),
        ] {
            let mut settings = Settings::default();
            settings.nodes.allow_data_loss = allows_loss;
            settings.healing.recovery = recovery;
            let membership = maintenance_settings(&settings).membership;
            assert_eq!((membership.recovery, membership.requires_sync), (expected, !allows_loss));
            assert!(membership.founds_on_request);
        }
    }

    #[test]
    fn messages_have_space_for_the_largest_value() {
        for (value_bytes_max, least) in [(1, 4 << 20), (1 << 20, 4 << 20), (16 << 20, 16 << 20)] {
            let mut settings = Settings::default();
            settings.keys.value_bytes_max = value_bytes_max;
            let grpc = grpc_settings(&settings);
            assert!(grpc.message_bytes_max > least, "{value_bytes_max}");
            assert!(grpc.limits.batch_bytes_max > value_bytes_max, "{value_bytes_max}");
            assert_eq!(grpc.limits.value_bytes_max, value_bytes_max);
            let mut settings = Settings::default();
            settings.queues.payload_bytes_max = value_bytes_max;
            let grpc = grpc_settings(&settings);
            assert!(grpc.message_bytes_max > least, "{value_bytes_max}");
            assert!(grpc.limits.batch_bytes_max > value_bytes_max, "{value_bytes_max}");
            assert_eq!(grpc.limits.payload_bytes_max, value_bytes_max);
        }
    }
}
