//! The locks, queues and keys that requests name. The table in [`methods`](super::super::methods) says for
//! each request which of its fields have names.

use prost::Message;

use super::load::{Load, records};
use crate::grpc::method::Method;
use crate::proto::v1;
use crate::security::access::{AccessScope, Need, Right, Service};

/// A lock, queue or key that a request names, or a prefix of such names.
pub struct NamedResource<'a> {
    /// The right that is needed for it, if it differs from the one for the method.
    pub need: Option<Need>,
    /// The name or prefix.
    pub scope: AccessScope<'a>,
}

/// A request, as the access rules see it.
pub trait ApiRequest: Message + Default + Clone + 'static {
    /// Its method.
    const METHOD: Method;

    /// The locks, queues and keys that the request names.
    fn resources(&self) -> Vec<NamedResource<'_>>;

    /// The resources that a unary call uses while it runs. Most calls use one record.
    fn load(&self) -> Load {
        records(usize::from(!Self::METHOD.unlimited && !Self::METHOD.waits))
    }
}

const READ_LOCK: Need = Need { service: Service::Locks, right: Right::Read };
const FORCE_QUEUE: Need = Need { service: Service::Queues, right: Right::Force };
/// The right to put items.
pub const USE_QUEUE: Need = Need { service: Service::Queues, right: Right::Use };
const MANAGE_QUEUE: Need = Need { service: Service::Queues, right: Right::Admin };
/// The right to write a key.
pub const USE_KEY: Need = Need { service: Service::Keys, right: Right::Use };
const READ_KEY: Need = Need { service: Service::Keys, right: Right::Read };

fn named(name: &str) -> NamedResource<'_> {
    NamedResource { need: None, scope: AccessScope::Name(name) }
}

/// A name that needs another right than the one for the method.
pub fn also(need: Need, name: &str) -> NamedResource<'_> {
    NamedResource { need: Some(need), scope: AccessScope::Name(name) }
}

/// One name.
pub fn name(name: &str) -> Vec<NamedResource<'_>> {
    vec![named(name)]
}

/// Several names.
pub fn each(names: &[String]) -> Vec<NamedResource<'_>> {
    names.iter().map(|name| named(name)).collect()
}

/// All names with a prefix.
pub fn prefix(prefix: &str) -> Vec<NamedResource<'_>> {
    vec![NamedResource { need: None, scope: AccessScope::Prefix(prefix) }]
}

/// A write names its key and the lock that fences it: an error would reveal the highest token of
/// that lock. A write that returns the previous value also reads the key.
pub fn written<'a>(key: &'a str, fence: &'a Option<v1::Fence>, previous: bool) -> Vec<NamedResource<'a>> {
    let fence = fence.as_ref().map(|fence| also(READ_LOCK, &fence.lock));
    let previous = previous.then(|| also(READ_KEY, key));
    [Some(named(key)), fence, previous].into_iter().flatten().collect()
}

/// Taking an item away from its consumer needs another right.
pub fn canceled(queue: &str, even_if_leased: bool) -> Vec<NamedResource<'_>> {
    let force = even_if_leased.then(|| also(FORCE_QUEUE, queue));
    [Some(named(queue)), force].into_iter().flatten().collect()
}

/// A schedule puts items on behalf of its author. Its handler refuses a request without a queue.
pub fn scheduled<'a>(name: &'a str, queue: &'a str) -> Vec<NamedResource<'a>> {
    let queue = (!queue.is_empty()).then(|| also(USE_QUEUE, queue));
    std::iter::once(also(MANAGE_QUEUE, name)).chain(queue).collect()
}

/// The key or the prefix of a `Watch`. Its handler refuses a request without either.
pub fn watched(request: &v1::WatchRequest) -> Vec<NamedResource<'_>> {
    use v1::watch_request::Target;
    match &request.target {
        Some(Target::Key(key)) => name(key),
        Some(Target::Prefix(text)) => prefix(text),
        None => vec![],
    }
}

/// Only the first message of a `Consume` names a queue. Later ones name items of that queue, and rights are
/// not granted by item.
pub fn consumed(request: &v1::ConsumeRequest) -> Vec<NamedResource<'_>> {
    use v1::consume_request::Command;
    match &request.command {
        Some(Command::Open(open)) => name(&open.queue),
        Some(Command::Ack(_) | Command::Nack(_)) | None => vec![],
    }
}

/// An export reads everything under its prefixes.
pub fn exported(request: &v1::ExportRequest) -> Vec<NamedResource<'_>> {
    let v1::ExportRequest { lock_prefix, queue_prefix, key_prefix, .. } = request;
    let prefixes =
        [(Service::Locks, lock_prefix), (Service::Queues, queue_prefix), (Service::Keys, key_prefix)];
    let resources = prefixes.into_iter().filter_map(|(service, prefix)| {
        Some(NamedResource {
            need: Some(Need { service, right: Right::Read }),
            scope: AccessScope::Prefix(prefix.as_ref()?),
        })
    });
    resources.collect()
}

/// A record needs the rights of the call that would have stored it.
pub fn imported(record: &v1::BackupRecord) -> Vec<NamedResource<'_>> {
    use v1::backup_record::Record;
    let to_use = |service, name| also(Need { service, right: Right::Use }, name);
    match &record.record {
        Some(Record::Lock(lock)) => vec![to_use(Service::Locks, &lock.name)],
        Some(Record::Key(key)) => key
            .fences
            .iter()
            .map(|fence| also(READ_LOCK, &fence.lock))
            .chain([to_use(Service::Keys, &key.name)])
            .collect(),
        Some(Record::Queue(queue)) => {
            vec![also(MANAGE_QUEUE, &queue.name)]
        }
        Some(Record::Schedule(schedule)) => scheduled(&schedule.name, &schedule.queue),
        Some(Record::Item(item)) => vec![to_use(Service::Queues, &item.queue)],
        Some(Record::HighestToken(_)) | None => vec![],
    }
}
