//! gRPC methods with their fields and reasons.

use harness::whole::Daemon;
use majorityd::grpc::reason::{Reason, Retry};
use majorityd::proto::v1;
use majorityd::proto::v1::kv_service_client::KvServiceClient;
use majorityd::proto::v1::lock_service_client::LockServiceClient;
use majorityd::proto::v1::queue_service_client::QueueServiceClient;
use prost::Message as _;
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
    let mut wanted: Vec<String> = ["backup", "cluster", "kv", "lock", "queue", "schedule", "session"]
        .map(|name| format!("majority/v1/{name}.proto"))
        .into();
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

#[tokio::test]
async fn released_methods_and_fields_exist() {
    let daemon = Daemon::start().await;
    let files = reflected(&daemon.channel().await).await;
    let of_api = files.iter().filter(|file| file.package() == "majority.v1");
    lists::check("api", &of_api.flat_map(lines_of).collect());
}

#[test]
fn released_reasons_exist() {
    let line = |reason: &Reason| {
        let (safe, other) = (reason.code(Retry::Safe), reason.code(Retry::Unsafe));
        let other = if other == safe { String::new() } else { format!(" or {other:?}") };
        format!("{} {safe:?}{other}", reason.as_str())
    };
    lists::check("reasons", &Reason::ALL.iter().map(line).collect());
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

fn item(id: &str) -> v1::NewItem {
    let content = Some(v1::new_item::Content::Text("x".to_owned()));
    v1::NewItem { id: Some(id.to_owned()), content, ..Default::default() }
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
