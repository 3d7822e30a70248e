//! gRPC methods with their fields and reasons.

use harness::whole::Daemon;
use majorityd::grpc::reason::{Reason, Retry};
use majorityd::proto::v1;
use majorityd::proto::v1::kv_service_client::KvServiceClient;
use majorityd::proto::v1::lock_service_client::LockServiceClient;
use majorityd::proto::v1::queue_service_client::QueueServiceClient;
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage};
use prost_types::field_descriptor_proto::Label;
use prost_types::{DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto};
use tokio_stream::StreamExt;
use tonic::transport::Channel;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;

use super::lists;

/// Words that Persian, Hindi and emoji write with joiners.
const JOINED: [&str; 3] = ["کتاب‌خانه", "क्‍ष", "👩‍💻"];

/// The descriptors of the API, as grpcurl gets them from a daemon.
async fn reflected(channel: &Channel) -> Vec<FileDescriptorProto> {
    let mut client = ServerReflectionClient::new(channel.clone());
    let mut files: Vec<FileDescriptorProto> = Vec::new();
    let mut wanted: Vec<String> =
        ["cluster", "kv", "lock", "queue", "session"].map(|name| format!("majority/v1/{name}.proto")).into();
    while let Some(name) = wanted.pop() {
        let message_request = Some(MessageRequest::FileByFilename(name));
        let request = ServerReflectionRequest { host: String::new(), message_request };
        let mut answers =
            client.server_reflection_info(tokio_stream::iter([request])).await.unwrap().into_inner();
        let answer = answers.next().await.unwrap().unwrap().message_response;
        let Some(MessageResponse::FileDescriptorResponse(found)) = answer else { panic!("{answer:?}") };
        for file in found.file_descriptor_proto {
            let file = FileDescriptorProto::decode(&*file).unwrap();
            let is_new = |name: &&String| files.iter().all(|known| known.name() != name.as_str());
            wanted.extend(file.dependency.iter().filter(is_new).cloned());
            if files.iter().all(|known| known.name() != file.name()) {
                files.push(file);
            }
        }
    }
    files
}

/// A line for each method, field and enum value of a file.
fn lines_of(file: &FileDescriptorProto) -> Vec<String> {
    let mut lines = Vec::new();
    for service in &file.service {
        for method in &service.method {
            let side = |is_stream, message: &str| {
                format!(" {}{}", if is_stream { "stream " } else { "" }, message.trim_start_matches('.'))
            };
            let input = side(method.client_streaming(), method.input_type());
            let output = side(method.server_streaming(), method.output_type());
            lines.push(format!(
                "method {}.{}/{}{input}{output}",
                file.package(),
                service.name(),
                method.name()
            ));
        }
    }
    file.message_type.iter().for_each(|message| add_message(&mut lines, file.package(), message));
    file.enum_type.iter().for_each(|choices| add_enum(&mut lines, file.package(), choices));
    lines
}

fn add_message(lines: &mut Vec<String>, parent: &str, message: &DescriptorProto) {
    let name = format!("{parent}.{}", message.name());
    for field in &message.field {
        lines.push(format!("field {name}.{} {} {}", field.name(), field.number(), type_of(field)));
    }
    message.nested_type.iter().for_each(|nested| add_message(lines, &name, nested));
    message.enum_type.iter().for_each(|choices| add_enum(lines, &name, choices));
}

fn add_enum(lines: &mut Vec<String>, parent: &str, choices: &EnumDescriptorProto) {
    let values = choices.value.iter();
    lines.extend(
        values.map(|value| format!("value {parent}.{}.{} {}", choices.name(), value.name(), value.number())),
    );
}

fn type_of(field: &FieldDescriptorProto) -> String {
    let name = match field.type_name().trim_start_matches('.') {
        "" => field.r#type().as_str_name().trim_start_matches("TYPE_").to_lowercase(),
        message => message.to_owned(),
    };
    if field.label() == Label::Repeated { format!("repeated {name}") } else { name }
}

/// Generated code relies on the number of a field, and JSON on its name. The bytes of a message are
/// the same in a list.
fn needs(line: &str) -> Vec<String> {
    let Some(field) = line.strip_prefix("field ") else { return vec![line.to_owned()] };
    let [path, number, kind] = field.splitn(3, ' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
    let (message, _) = path.rsplit_once('.').unwrap();
    let is_message = kind.contains('.');
    let on_wire = if is_message { kind.trim_start_matches("repeated ") } else { kind };
    vec![format!("{path}: {kind}"), format!("{message} {number}: {on_wire}")]
}

#[tokio::test]
async fn released_methods_and_fields_exist() {
    let daemon = Daemon::start().await;
    let files = reflected(&daemon.channel().await).await;
    let of_api = files.iter().filter(|file| file.package() == "majority.v1");
    lists::check("api", &of_api.flat_map(lines_of).collect(), needs);
}

#[test]
fn released_reasons_exist() {
    let line = |reason: &Reason| {
        let (safe, other) = (reason.code(Retry::Safe), reason.code(Retry::Unsafe));
        let other = if other == safe { String::new() } else { format!(" or {other:?}") };
        format!("{} {safe:?}{other}", reason.as_str())
    };
    lists::check("reasons", &Reason::ALL.iter().map(line).collect(), |line| vec![line.to_owned()]);
}

#[tokio::test]
async fn health_knows_all_services() {
    let mut health = HealthClient::new(Daemon::start().await.channel().await);
    for name in [
        "",
        "majority.v1.LockService",
        "majority.v1.QueueService",
        "majority.v1.KvService",
        "majority.v1.ClusterService",
    ] {
        let answer = health.check(HealthCheckRequest { service: name.to_owned() }).await;
        assert_eq!(answer.unwrap().into_inner().status().as_str_name(), "SERVING", "{name}");
    }
}

async fn acquire(locks: &mut LockServiceClient<Channel>, owner: &str, limit: Option<u32>) {
    let owner = Some(owner.to_owned());
    let request = v1::AcquireRequest { name: "report".into(), owner, limit, ..Default::default() };
    let outcome = locks.acquire(request).await.unwrap().into_inner().outcome;
    assert!(matches!(outcome, Some(v1::acquire_response::Outcome::Lease(_))), "{outcome:?}");
}

/// The `Lock` of d32b218.
#[derive(Clone, PartialEq, Message)]
struct FirstLock {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, optional, tag = "2")]
    holder: Option<v1::Holder>,
}

#[tokio::test]
async fn lock_has_a_holder() {
    let channel = Daemon::start().await.channel().await;
    let mut locks = LockServiceClient::new(channel.clone());
    let get = v1::GetLockRequest { name: "report".into() };
    let free = locks.get_lock(get.clone()).await.unwrap().into_inner().lock.unwrap();
    assert_eq!(FirstLock::decode(&*free.encode_to_vec()).unwrap().holder, None);

    acquire(&mut locks, "alice", Some(2)).await;
    let lock = locks.get_lock(get.clone()).await.unwrap().into_inner().lock.unwrap();
    let first = FirstLock::decode(&*lock.encode_to_vec()).unwrap();
    assert_eq!(first.holder, lock.holders.first().cloned());
    assert_eq!(first.holder.unwrap().owner, "alice");

    acquire(&mut locks, "bob", Some(2)).await;
    let lock = locks.get_lock(get).await.unwrap().into_inner().lock.unwrap();
    assert_eq!(FirstLock::decode(&*lock.encode_to_vec()).unwrap().holder.unwrap().owner, "bob");
    // grpcurl makes JSON with the names that it gets from the daemon.
    let pool = DescriptorPool::from_file_descriptor_set(prost_types::FileDescriptorSet {
        file: reflected(&channel).await,
    });
    let descriptor = pool.unwrap().get_message_by_name("majority.v1.Lock").unwrap();
    let json =
        serde_json::to_value(DynamicMessage::decode(descriptor, &*lock.encode_to_vec()).unwrap()).unwrap();
    assert_eq!((&json["holder"]["owner"], &json["holders"][0]["owner"]), (&"bob".into(), &"alice".into()));
}

fn item(id: &str) -> v1::NewItem {
    let content = Some(v1::new_item::Content::Text("x".to_owned()));
    v1::NewItem { id: Some(id.to_owned()), content, ..Default::default() }
}

#[tokio::test]
#[expect(deprecated, reason = "programs for earlier versions call ListDead")]
async fn dead_items_are_listed() {
    let mut queues = QueueServiceClient::new(Daemon::start().await.channel().await);
    let queue = || "mail".to_owned();
    let once = v1::ConfigureQueueRequest { queue: queue(), max_attempts: Some(1), ..Default::default() };
    queues.configure_queue(once).await.unwrap();
    let put = v1::PutRequest { queue: queue(), items: ["a", "b", "c"].map(item).into() };
    queues.put(put).await.unwrap();
    let reserve = v1::ReserveRequest { queue: queue(), max_items: Some(2), ..Default::default() };
    let leased = queues.reserve(reserve).await.unwrap().into_inner().items;
    let nack = |item: v1::ReservedItem| v1::ItemNack {
        id: item.id,
        lease_id: item.lease_id,
        reason: "broke".into(),
        ..Default::default()
    };
    let nacks = leased.into_iter().map(nack).collect();
    queues.nack(v1::NackRequest { queue: queue(), items: nacks }).await.unwrap();

    let mut found = Vec::new();
    let mut page_token = String::new();
    loop {
        let page = v1::ListDeadRequest { queue: queue(), page_size: 1, page_token };
        let page = queues.list_dead(page).await.unwrap().into_inner();
        assert!(page.items.iter().all(|item| item.payload.is_empty() && item.state() == v1::ItemState::Dead));
        found.extend(page.items.into_iter().map(|item| (item.id, item.reason)));
        page_token = page.next_page_token;
        if page_token.is_empty() {
            break;
        }
    }
    assert_eq!(found, ["a", "b"].map(|id| (id.to_owned(), "broke".to_owned())));
    let none = v1::ListDeadRequest { queue: "none".into(), ..Default::default() };
    assert_eq!(queues.list_dead(none).await.unwrap_err().code(), tonic::Code::NotFound);
}

#[tokio::test]
async fn names_and_attributes_may_have_joiners() {
    let channel = Daemon::start().await.channel().await;
    for word in JOINED {
        let attributes = || [(word.to_owned(), word.to_owned())].into();
        let lock = v1::AcquireRequest {
            name: word.into(),
            owner: Some(word.into()),
            attributes: attributes(),
            ..Default::default()
        };
        LockServiceClient::new(channel.clone()).acquire(lock).await.unwrap();
        let value = Some(v1::set_request::Content::Text(word.to_owned()));
        let key = v1::SetRequest { key: word.into(), content: value, ..Default::default() };
        KvServiceClient::new(channel.clone()).set(key).await.unwrap();
        let items = vec![v1::NewItem { attributes: attributes(), ..item(word) }];
        let mut queues = QueueServiceClient::new(channel.clone());
        queues.put(v1::PutRequest { queue: word.into(), items }).await.unwrap();
        let get = v1::GetItemRequest { queue: word.into(), id: word.into() };
        let found = queues.get_item(get).await.unwrap().into_inner().item.unwrap();
        assert_eq!(found.attributes[word], word);
    }
}
