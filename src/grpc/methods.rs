//! The table of all methods. Routes, access rules, metrics, sessions and tests read it. A method that is
//! missing here is not served, and a test says so.

use std::convert::Infallible;
use std::task::{Context, Poll};

use http::{Request, Response};
#[cfg(test)]
use prost::Message;
use tonic::body::Body;

use super::access::load::{Load, locks, page, records, values};
use super::access::names::{
    ApiRequest, NamedResource, canceled, consumed, each, exported, imported, name, prefix, scheduled,
    watched, written,
};
use super::access::subjects;
use super::handler::{ExchangeHandler, ExchangeRequest, Handler, StreamHandler, StreamRequest, UnaryRequest};
use super::method::{Entrance, Method};
use super::routes::Routes;
use super::unary::Answer;
use super::{backup, cluster, kv, lock, queue, recovery, session};
use crate::client::reason::Reason;
use crate::proto::v1;
use crate::security::access::{Need, Right, Service};
use crate::telemetry::audit::holder;
use crate::telemetry::calls::CallMeter;
use crate::types::level::Level;

const fn needs(service: Service, right: Right) -> Entrance {
    Entrance::Needs(Need { service, right })
}

const READ_LOCK: Entrance = needs(Service::Locks, Right::Read);
const USE_LOCK: Entrance = needs(Service::Locks, Right::Use);
const FORCE_LOCK: Entrance = needs(Service::Locks, Right::Force);
const READ_QUEUE: Entrance = needs(Service::Queues, Right::Read);
const USE_QUEUE: Entrance = needs(Service::Queues, Right::Use);
const FORCE_QUEUE: Entrance = needs(Service::Queues, Right::Force);
const MANAGE_QUEUE: Entrance = needs(Service::Queues, Right::Admin);
const READ_KEY: Entrance = needs(Service::Keys, Right::Read);
const USE_KEY: Entrance = needs(Service::Keys, Right::Use);
const READ_CLUSTER: Entrance = needs(Service::Cluster, Right::Read);
const MANAGE_CLUSTER: Entrance = needs(Service::Cluster, Right::Admin);

/// Methods that the libraries for health checks and reflection serve.
const OTHERS: [Method; 4] = [
    Method::unary("/grpc.health.v1.Health/Check", Entrance::Open),
    Method::stream("/grpc.health.v1.Health/Watch", Entrance::Open),
    Method::exchange("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", Entrance::Reflection),
    Method::exchange("/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo", Entrance::Reflection),
];

/// All methods.
pub fn all() -> impl Iterator<Item = &'static Method> {
    API.iter().chain(&OTHERS)
}

/// The method at a path; `None` if there is none.
pub(super) fn at(path: &str) -> Option<&'static Method> {
    all().find(|method| method.path == path)
}

/// Counters for the calls of all methods, and for their errors.
pub fn calls() -> CallMeter {
    let methods = all().map(|method| (method.path, method.streams()));
    CallMeter::of(methods, Reason::ALL.iter().map(|reason| reason.as_str()))
        .with_waiting(all().filter(|method| method.waits).map(|method| method.path))
}

macro_rules! methods {
    ($(
        $kind:ident($path:literal, $request:ident => $response:ident, $handler:path)
            $(logs($subject:expr $(, $changed:expr)?))?
            needs($entrance:expr, $names:expr $(, $load:expr)?) $($mark:ident)*;
    )*) => {
        /// The methods of the API.
        static API: &[Method] = &[$(<v1::$request as ApiRequest>::METHOD),*];

        $(
            impl ApiRequest for v1::$request {
                const METHOD: Method = Method::$kind(concat!("/majority.v1.", $path), $entrance)$(.$mark())*;

                fn resources(&self) -> Vec<NamedResource<'_>> {
                    let names: fn(&Self) -> Vec<NamedResource<'_>> = $names;
                    names(self)
                }

                $(fn load(&self) -> Load {
                    let load: fn(&Self) -> Load = $load;
                    load(self)
                })?
            }

            methods!(@$kind $request $response $handler $(, $subject $(, $changed)?)?);
        )*

        /// The names in an encoded request of a method.
        #[cfg(test)]
        fn names_in(path: &str, request: &[u8]) -> Vec<String> {
            match path {
                $(concat!("/majority.v1.", $path) => tests::names_of(&v1::$request::decode(request).unwrap()),)*
                _ => unreachable!("{path} is not in the table"),
            }
        }

        /// Sends a call to the handler of its method.
        pub(super) fn answer(routes: &Routes, call: Request<Body>) -> Answer {
            match call.uri().path() {
                $(concat!("/majority.v1.", $path) => routes.$kind::<v1::$request>(call),)*
                _ => routes.other(call),
            }
        }
    };
    (@unary $request:ident $response:ident $handler:path $(, $subject:expr $(, $changed:expr)?)?) => {
        impl UnaryRequest for v1::$request {
            type Response = v1::$response;
            const HANDLER: Handler<Self, Self::Response> =
                |call, request| Box::pin($handler(call, request));
            $(
                const SUBJECT: Option<fn(&Self) -> String> = Some($subject);
                $(const CHANGED: fn(&Self::Response) -> Option<u64> = $changed;)?
            )?
        }
    };
    (@stream $request:ident $response:ident $handler:path) => {
        impl StreamRequest for v1::$request {
            type Response = v1::$response;
            const HANDLER: StreamHandler<Self, Self::Response> = $handler;

            fn heartbeat_interval(&self) -> Option<prost_types::Duration> {
                self.heartbeat_interval
            }

            fn heartbeat() -> Self::Response {
                v1::$response { heartbeat: Some(v1::Heartbeat {}), ..Default::default() }
            }
        }
    };
    (@exchange $request:ident $response:ident $handler:path) => {
        impl ExchangeRequest for v1::$request {
            type Received = methods!(@received $request);
            type Response = v1::$response;
            const HANDLER: ExchangeHandler<Self::Received, Self::Response> = $handler;
        }
    };
    (@received SessionRequest) => { session::EncodedCalls };
    (@received $request:ident) => { v1::$request };
}

// For each method: its kind, path, request, answer and handler; the audit fields of request and answer;
// then the right that a call needs, and the
// locks, queues and keys that the request names, and its load if that is unusual. `Method` explains the marks at the end.
methods! {
    unary("LockService/Acquire", AcquireRequest => AcquireResponse, lock::acquire::acquire)
        needs(USE_LOCK, |r| name(&r.name), |r| locks(1, r.wait_timeout)) waits;
    unary("LockService/Extend", ExtendRequest => ExtendResponse, lock::lease::extend)
        needs(USE_LOCK, |r| name(&r.name)) unlimited repeatable;
    unary("LockService/Release", ReleaseRequest => ReleaseResponse, lock::lease::release)
        needs(USE_LOCK, |r| name(&r.name)) unlimited repeatable;
    unary("LockService/AcquireAll", AcquireAllRequest => AcquireAllResponse, lock::acquire::acquire_all)
        needs(USE_LOCK, |r| each(&r.names), |r| locks(r.names.len(), r.wait_timeout)) waits;
    unary("LockService/ExtendAll", ExtendAllRequest => ExtendAllResponse, lock::lease::extend_all)
        needs(USE_LOCK, |r| each(&r.names)) unlimited repeatable;
    unary("LockService/ReleaseAll", ReleaseAllRequest => ReleaseAllResponse, lock::lease::release_all)
        needs(USE_LOCK, |r| each(&r.names)) unlimited repeatable;
    stream("LockService/Hold", HoldRequest => HoldResponse, lock::hold::hold)
        needs(USE_LOCK, |r| name(&r.name));
    unary("LockService/GetLock", GetLockRequest => GetLockResponse, lock::view::get_lock)
        needs(READ_LOCK, |r| name(&r.name));
    unary("LockService/ListLocks", ListLocksRequest => ListLocksResponse, lock::view::list_locks)
        needs(READ_LOCK, |r| prefix(&r.prefix), |r| page(r.page_size));
    stream("LockService/WatchLock", WatchLockRequest => WatchLockResponse, lock::view::watch_lock)
        needs(READ_LOCK, |r| name(&r.name));
    unary("LockService/CheckToken", CheckTokenRequest => CheckTokenResponse, lock::token::check_token)
        needs(READ_LOCK, |r| name(&r.name));
    unary("LockService/ForceRelease", ForceReleaseRequest => ForceReleaseResponse, lock::token::force_release)
        logs(|r| holder(r.fencing_token), |_| Some(1))
        needs(FORCE_LOCK, |r| name(&r.name)) repeatable;

    unary("QueueService/Put", PutRequest => PutResponse, queue::put::put)
        needs(USE_QUEUE, |r| name(&r.queue), |r| values(r.items.len()));
    unary("QueueService/Reserve", ReserveRequest => ReserveResponse, queue::lease::reserve)
        needs(USE_QUEUE, |r| name(&r.queue)) waits repeatable;
    exchange("QueueService/Consume", ConsumeRequest => ConsumeResponse, queue::consume::consume)
        needs(USE_QUEUE, consumed);
    unary("QueueService/Extend", QueueServiceExtendRequest => QueueServiceExtendResponse,
        queue::lease::extend)
        needs(USE_QUEUE, |r| name(&r.queue)) unlimited repeatable;
    unary("QueueService/Ack", AckRequest => AckResponse, queue::lease::ack)
        needs(USE_QUEUE, |r| name(&r.queue), |r| records(r.leases.len())) repeatable;
    unary("QueueService/AckThen", AckThenRequest => AckThenResponse, queue::effects::ack_then)
        needs(USE_QUEUE, queue::effects::resources) repeatable;
    unary("QueueService/Nack", NackRequest => NackResponse, queue::lease::nack)
        needs(USE_QUEUE, |r| name(&r.queue), |r| records(r.items.len())) repeatable;
    unary("QueueService/GetItem", GetItemRequest => GetItemResponse, queue::items::get_item)
        needs(READ_QUEUE, |r| name(&r.queue));
    unary("QueueService/WaitForItem", WaitForItemRequest => WaitForItemResponse, queue::items::wait_for_item)
        needs(READ_QUEUE, |r| name(&r.queue)) waits;
    unary("QueueService/ListItems", ListItemsRequest => ListItemsResponse, queue::items::list_items)
        needs(READ_QUEUE, |r| name(&r.queue), |r| page(r.page_size));
    unary("QueueService/Reschedule", RescheduleRequest => RescheduleResponse, queue::items::reschedule)
        needs(USE_QUEUE, |r| name(&r.queue)) repeatable;
    unary("QueueService/Cancel", CancelRequest => CancelResponse, queue::items::cancel)
        logs(subjects::cancel, subjects::cancelled)
        needs(USE_QUEUE, |r| canceled(&r.queue, r.even_if_leased)) repeatable may_force;
    unary("QueueService/Redrive", RedriveRequest => RedriveResponse, queue::items::redrive)
        logs(subjects::redrive, |a| Some(a.redriven))
        needs(FORCE_QUEUE, |r| name(&r.queue));
    unary("QueueService/Purge", PurgeRequest => PurgeResponse, queue::items::purge)
        logs(subjects::purge, |a| Some(a.purged))
        needs(FORCE_QUEUE, |r| name(&r.queue));
    unary("QueueService/GetQueue", GetQueueRequest => GetQueueResponse, queue::manage::get_queue)
        needs(READ_QUEUE, |r| name(&r.queue));
    unary("QueueService/ListQueues", ListQueuesRequest => ListQueuesResponse, queue::manage::list_queues)
        needs(READ_QUEUE, |r| prefix(&r.prefix), |r| page(r.page_size));
    unary("QueueService/ConfigureQueue", ConfigureQueueRequest => ConfigureQueueResponse,
        queue::manage::configure_queue)
        logs(subjects::configure)
        needs(MANAGE_QUEUE, |r| name(&r.queue));
    unary("QueueService/PauseQueue", PauseQueueRequest => PauseQueueResponse, queue::manage::pause_queue)
        needs(MANAGE_QUEUE, |r| name(&r.queue)) repeatable;
    unary("QueueService/ResumeQueue", ResumeQueueRequest => ResumeQueueResponse, queue::manage::resume_queue)
        needs(MANAGE_QUEUE, |r| name(&r.queue)) repeatable;
    unary("QueueService/DeleteQueue", DeleteQueueRequest => DeleteQueueResponse, queue::manage::delete_queue)
        logs(|_| "its settings and all items".to_owned(), |a| Some(a.items))
        needs(FORCE_QUEUE, |r| name(&r.queue));

    unary("ScheduleService/PutSchedule", PutScheduleRequest => PutScheduleResponse, queue::schedule::put)
        logs(subjects::schedule)
        needs(MANAGE_QUEUE, |r| scheduled(&r.name, &r.queue)) repeatable;
    unary("ScheduleService/GetSchedule", GetScheduleRequest => GetScheduleResponse, queue::schedule::get)
        needs(READ_QUEUE, |r| name(&r.name));
    unary("ScheduleService/ListSchedules", ListSchedulesRequest => ListSchedulesResponse, queue::schedule::list)
        needs(READ_QUEUE, |r| prefix(&r.prefix));
    unary("ScheduleService/PauseSchedule", PauseScheduleRequest => PauseScheduleResponse, queue::schedule::pause)
        needs(MANAGE_QUEUE, |r| name(&r.name)) repeatable;
    unary("ScheduleService/ResumeSchedule", ResumeScheduleRequest => ResumeScheduleResponse, queue::schedule::resume)
        needs(MANAGE_QUEUE, |r| name(&r.name)) repeatable;
    unary("ScheduleService/RunSchedule", RunScheduleRequest => RunScheduleResponse, queue::schedule::run)
        needs(MANAGE_QUEUE, |r| name(&r.name));
    unary("ScheduleService/DeleteSchedule", DeleteScheduleRequest => DeleteScheduleResponse, queue::schedule::delete)
        needs(MANAGE_QUEUE, |r| name(&r.name));

    unary("KvService/Get", GetRequest => GetResponse, kv::read::get)
        needs(READ_KEY, |r| name(&r.key));
    unary("KvService/BatchGet", BatchGetRequest => BatchGetResponse, kv::read::batch_get)
        needs(READ_KEY, |r| each(&r.keys), |r| records(r.keys.len()));
    unary("KvService/ListKeys", ListKeysRequest => ListKeysResponse, kv::read::list_keys)
        needs(READ_KEY, |r| prefix(&r.prefix), |r| page(r.page_size));
    stream("KvService/Watch", WatchRequest => WatchResponse, kv::watch::watch)
        needs(READ_KEY, watched);
    unary("KvService/Set", SetRequest => SetResponse, kv::write::set)
        needs(USE_KEY, |r| written(&r.key, &r.fence, r.return_previous), |_| values(1));
    unary("KvService/Delete", DeleteRequest => DeleteResponse, kv::write::delete)
        needs(USE_KEY, |r| written(&r.key, &r.fence, r.return_previous));
    unary("KvService/Increment", IncrementRequest => IncrementResponse, kv::write::increment)
        needs(USE_KEY, |r| written(&r.key, &r.fence, false));
    unary("KvService/Touch", TouchRequest => TouchResponse, kv::write::touch)
        needs(USE_KEY, |r| written(&r.key, &r.fence, false));
    unary("KvService/BatchSet", BatchSetRequest => BatchSetResponse, kv::write::batch_set)
        needs(USE_KEY, |r| r.items.iter().flat_map(ApiRequest::resources).collect(), |r| values(r.items.len()));

    unary("ClusterService/GetStatus", GetStatusRequest => GetStatusResponse, cluster::get_status)
        needs(READ_CLUSTER, |_| vec![]) unlimited;
    stream("ClusterService/WatchStatus", WatchStatusRequest => WatchStatusResponse, cluster::watch_status)
        needs(READ_CLUSTER, |_| vec![]);
    unary("ClusterService/BootstrapCluster", BootstrapClusterRequest => BootstrapClusterResponse,
        cluster::bootstrap_cluster)
        logs(|_| "the wait of a new cluster".to_owned(), |a| Some(a.ended_wait.into()))
        needs(MANAGE_CLUSTER, |_| vec![]) repeatable;
    unary("ClusterService/UpgradeCluster", UpgradeClusterRequest => UpgradeClusterResponse,
        cluster::upgrade_cluster)
        logs(|_| format!("level {}", Level::LATEST), |a| Some((a.level != a.previous_level).into()))
        needs(MANAGE_CLUSTER, |_| vec![]) repeatable;
    unary("ClusterService/ResizeCluster", ResizeClusterRequest => ResizeClusterResponse,
        cluster::resize_cluster)
        logs(subjects::resize)
        needs(MANAGE_CLUSTER, |_| vec![]) repeatable;
    unary("ClusterService/GetRecovery", GetRecoveryRequest => GetRecoveryResponse, recovery::get_recovery)
        needs(MANAGE_CLUSTER, |_| vec![]) repeatable;
    unary("ClusterService/RecoverCluster", RecoverClusterRequest => RecoverClusterResponse,
        recovery::recover_cluster)
        logs(|r| format!("plan {:?}", r.plan_id), |a| Some(a.begun.into()))
        needs(MANAGE_CLUSTER, |_| vec![]) repeatable;
    unary("ClusterService/EndRecoveryWait", EndRecoveryWaitRequest => EndRecoveryWaitResponse,
        recovery::end_recovery_wait)
        logs(|r| format!("wait {:?}", r.wait_id), |a| Some(a.ended_wait.into()))
        needs(MANAGE_CLUSTER, |_| vec![]) repeatable;
    unary("ClusterService/LowerTtlMax", LowerTtlMaxRequest => LowerTtlMaxResponse, recovery::lower_ttl_max)
        logs(|_| "the highest locks.ttl_max".to_owned(), |a| Some((a.ttl_max != a.previous_ttl_max).into()))
        needs(MANAGE_CLUSTER, |_| vec![]) repeatable;

    stream("BackupService/Export", ExportRequest => ExportResponse, backup::export::export)
        needs(READ_CLUSTER, exported);
    unary("BackupService/Import", ImportRequest => ImportResponse, backup::import::import)
        logs(subjects::import, |a| Some(a.stored))
        needs(MANAGE_CLUSTER, |r| r.records.iter().flat_map(imported).collect(), |r| values(r.records.len()))
        large repeatable;

    exchange("SessionService/Session", SessionRequest => SessionResponse, session::session)
        needs(Entrance::Session, |_| vec![]);
}

impl tower::Service<Request<Body>> for Routes {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Answer;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        // The middleware limits the number of calls, so the services are always ready.
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Answer {
        answer(self, request)
    }
}

#[cfg(test)]
mod tests {
    use prost_reflect::{DescriptorPool, DynamicMessage, Kind, MessageDescriptor, Value};
    use prost_types::FileDescriptorSet;

    use super::*;
    use crate::proto::FILE_DESCRIPTOR_SET;
    use crate::security::access::AccessScope;

    /// The path of each method in these descriptors, and whether client and server stream.
    fn described(set: &[u8]) -> Vec<(String, bool, bool)> {
        let files = FileDescriptorSet::decode(set).unwrap().file;
        let services =
            files.iter().flat_map(|file| file.service.iter().map(|service| (file.package(), service)));
        let methods = services.flat_map(|(package, service)| {
            service.method.iter().map(move |method| {
                let path = format!("/{package}.{}/{}", service.name(), method.name());
                (path, method.client_streaming(), method.server_streaming())
            })
        });
        methods.collect()
    }

    #[test]
    fn every_method_is_in_the_table() {
        let sets = [
            FILE_DESCRIPTOR_SET,
            tonic_health::pb::FILE_DESCRIPTOR_SET,
            tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
            tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET,
        ];
        let described: Vec<_> = sets.into_iter().flat_map(described).collect();
        for (path, client_streams, server_streams) in &described {
            let method = at(path);
            let method = method.unwrap_or_else(|| panic!("add {path} to the table in src/grpc/methods.rs"));
            let streams = (method.client_streams, method.server_streams);
            assert_eq!(
                streams,
                (*client_streams, *server_streams),
                "the kind of {path} in src/grpc/methods.rs"
            );
        }
        assert_eq!(all().count(), described.len());
    }

    #[test]
    fn security_guide_lists_every_method_with_its_right() {
        let document = include_str!("../../docs/guides/security.md");
        let columns = [Service::Locks, Service::Queues, Service::Keys, Service::Cluster];
        let mut documented = Vec::new();
        for right in [Right::Read, Right::Use, Right::Force, Right::Admin] {
            let start = format!("| `{right}` |");
            let row = document.lines().find_map(|line| line.strip_prefix(&start)).unwrap();
            for (service, cell) in columns.into_iter().zip(row.split('|')) {
                let methods = cell.split('`').skip(1).step_by(2);
                documented.extend(methods.map(|method| format!("{method}: {right} of {service}")));
            }
        }
        let mut needed: Vec<String> = all()
            .filter_map(|method| match method.entrance {
                Entrance::Needs(Need { service, right }) => {
                    Some(format!("{}: {right} of {service}", method.path.rsplit('/').next()?))
                }
                Entrance::Open | Entrance::Reflection | Entrance::Session => None,
            })
            .collect();
        documented.sort();
        needed.sort();
        let missing: Vec<_> = needed.iter().filter(|method| !documented.contains(method)).collect();
        assert_eq!(missing, [""; 0], "add these to the table of rights in docs/guides/security.md");
        assert_eq!(documented, needed);
    }

    /// The comment of a method in its `.proto` file, on one line.
    fn comment_of(pool: &DescriptorPool, path: &str) -> String {
        let (service, method) = path[1..].split_once('/').unwrap();
        let service = pool.get_service_by_name(service).unwrap();
        let method = service.methods().find(|known| known.name() == method).unwrap();
        let file = method.parent_file();
        let locations = &file.file_descriptor_proto().source_code_info.as_ref().unwrap().location;
        let location = locations.iter().find(|location| location.path == method.path()).unwrap();
        location.leading_comments().split_whitespace().collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn repeatable_methods_say_so_without_a_condition() {
        let pool = DescriptorPool::decode(FILE_DESCRIPTOR_SET).unwrap();
        for method in API.iter().filter(|method| method.writes() && !method.streams()) {
            let comment = comment_of(&pool, method.path).to_lowercase();
            let says_so =
                [".", ":", ","].iter().any(|end| comment.contains(&format!("retries are safe{end}")));
            assert_eq!(method.repeatable, says_so, "{}: {comment}", method.path);
        }
    }

    /// If this fails, replace the file by the text that the test prints.
    #[test]
    fn service_config_retries_the_repeatable_methods() {
        let is_retried = |method: &&Method| !method.streams() && (method.repeatable || !method.writes());
        let names = API.iter().filter(is_retried).map(|method| {
            let (service, method) = method.path[1..].split_once('/').unwrap();
            format!(r#"        {{"service": "{service}", "method": "{method}"}}"#)
        });
        let names = names.collect::<Vec<_>>().join(",\n");
        let expected = format!(
            r#"{{
  "methodConfig": [
    {{
      "name": [
{names}
      ],
      "retryPolicy": {{
        "maxAttempts": 5,
        "initialBackoff": "0.2s",
        "maxBackoff": "2s",
        "backoffMultiplier": 2,
        "retryableStatusCodes": ["UNAVAILABLE"]
      }}
    }}
  ]
}}
"#
        );
        let file = include_str!("../../proto/service_config.json");
        assert!(file == expected, "proto/service_config.json needs this text:\n{expected}");
    }

    /// Text fields of requests that are not the name of a lock, queue or key, nor a prefix of names.
    const NOT_NAMES: [&str; 22] = [
        "redis_password",
        "consumer",
        "details",
        "plan_id",
        "wait_id",
        "cron",
        "group",
        "manual_item_id",
        "next_local_times",
        "warnings",
        "result_text",
        "zone",
        "add",
        "remove",
        "id",
        "ids",
        "lease_id",
        "owner",
        "page_token",
        "reason",
        "request_id",
        "text",
    ];

    pub(super) fn names_of(request: &impl ApiRequest) -> Vec<String> {
        let names = request.resources().into_iter().map(|resource| match resource.scope {
            AccessScope::Name(name) | AccessScope::Prefix(name) => name.to_owned(),
        });
        names.collect()
    }

    /// Messages of this type in which one text field is set, for each of its text fields.
    fn with_one_text(message: &MessageDescriptor) -> Vec<(String, DynamicMessage)> {
        let mut all = Vec::new();
        for field in message.fields().filter(|field| !field.is_map()) {
            let texts = match field.kind() {
                Kind::String => vec![(field.name().to_owned(), Value::String("a name".to_owned()))],
                Kind::Message(inner) => {
                    let inner = with_one_text(&inner).into_iter();
                    inner.map(|(name, message)| (name, Value::Message(message))).collect()
                }
                _ => vec![],
            };
            for (name, value) in texts {
                let mut with = DynamicMessage::new(message.clone());
                with.set_field(&field, if field.is_list() { Value::List(vec![value]) } else { value });
                all.push((name, with));
            }
        }
        all
    }

    /// A name that is missing in the table would bypass the access rules.
    #[test]
    fn every_name_in_a_request_is_in_the_table() {
        let pool = DescriptorPool::decode(FILE_DESCRIPTOR_SET).unwrap();
        let methods = API.iter().filter(|method| matches!(method.entrance, Entrance::Needs(_)));
        for path in methods.map(|method| method.path) {
            let (service, method) = path[1..].split_once('/').unwrap();
            let service = pool.get_service_by_name(service).unwrap();
            let request = service.methods().find(|known| known.name() == method).unwrap().input();
            for (field, message) in with_one_text(&request) {
                let is_listed = names_in(path, &message.encode_to_vec()).iter().any(|name| name == "a name");
                let is_name = !NOT_NAMES.contains(&field.as_str());
                assert_eq!(is_listed, is_name, "`{field}` of {path}: correct the table, or NOT_NAMES");
            }
        }
    }
}
