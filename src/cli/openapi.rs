//! `majorityd openapi`: describes the JSON API, from the `.proto` files in this binary.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use majorityd_command::exit_code::EXIT_OK;
use majorityd_command::output::print_json;
use prost_reflect::{
    DescriptorPool, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, MethodDescriptor,
};
use serde_json::{Map, Value, json};

use crate::proto::FILE_DESCRIPTOR_SET;

/// The command line of `majorityd openapi`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  majorityd openapi > openapi.json

Exit codes:
  0   success
  64  invalid command line")]
pub struct OpenapiArgs {}

impl OpenapiArgs {
    /// Prints the description. Returns the exit code.
    pub fn run(self) -> u8 {
        print_json(&document(
            &DescriptorPool::decode(FILE_DESCRIPTOR_SET).expect("the build has checked them"),
        ));
        EXIT_OK
    }
}

/// Types by their full names.
type Types = BTreeMap<String, Kind>;

fn document(pool: &DescriptorPool) -> Value {
    let methods = pool.services().flat_map(|service| service.methods().collect::<Vec<_>>());
    let methods: Vec<_> =
        methods.filter(|method| !method.is_client_streaming() && !method.is_server_streaming()).collect();
    let mut types = Types::new();
    methods.iter().for_each(|method| collect(Kind::Message(method.input()), &mut types));
    let of_requests: BTreeSet<_> = types.keys().cloned().collect();
    methods.iter().for_each(|method| collect(Kind::Message(method.output()), &mut types));
    let definitions =
        types.iter().map(|(name, kind)| (name.clone(), definition(kind, of_requests.contains(name))));
    let schemas: Map<_, _> = definitions.chain([("Error".to_owned(), error())]).collect();
    let path =
        |method: &MethodDescriptor| format!("/{}/{}", method.parent_service().full_name(), method.name());
    let tags = pool.services().map(|service| {
        json!({"name": service.name(), "description": comment(&service.parent_file(), service.path())})
    });
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "majorityd",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "Locks, work queues and consistent keys, by the Connect protocol. Requests may also \
                spell fields as the descriptions do (`lease_id`). OpenAPI can't describe the methods with streams.",
        },
        "servers": [{"url": "http://localhost:7480"}],
        "security": [{}, {"token": []}],
        "tags": tags.collect::<Value>(),
        "paths": methods.iter().map(|method| (path(method), json!({"post": operation(method)}))).collect::<Value>(),
        "components": {
            "schemas": schemas,
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
            "parameters": {"timeout": {
                "name": "connect-timeout-ms",
                "in": "header",
                "description": "The deadline of the call, in milliseconds from its arrival.",
                "schema": {"type": "integer", "minimum": 1, "maximum": 9_999_999_999_u64},
            }},
        },
    })
}

fn operation(method: &MethodDescriptor) -> Value {
    let service = method.parent_service();
    let content = |name: &str| json!({"application/json": {"schema": reference(name)}});
    json!({
        "operationId": format!("{}_{}", service.name(), method.name()),
        "tags": [service.name()],
        "summary": method.name(),
        "description": comment(&method.parent_file(), method.path()),
        "parameters": [{"$ref": "#/components/parameters/timeout"}],
        "requestBody": {"content": content(method.input().full_name())},
        "responses": {
            "200": {"description": "The answer.", "content": content(method.output().full_name())},
            "default": {"description": "An error. Branch on its reason.", "content": content("Error")},
        },
    })
}

/// Adds a type that needs a definition, and all types in it.
fn collect(kind: Kind, types: &mut Types) {
    match &kind {
        Kind::Message(entry) if entry.is_map_entry() => collect(entry.map_entry_value_field().kind(), types),
        Kind::Message(message)
            if well_known(message).is_none() && !types.contains_key(message.full_name()) =>
        {
            types.insert(message.full_name().to_owned(), kind.clone());
            message.fields().for_each(|field| collect(field.kind(), types));
        }
        Kind::Enum(values) => drop(types.insert(values.full_name().to_owned(), kind.clone())),
        _ => {}
    }
}

/// The daemon refuses unknown fields in a request. An answer may get new fields, and an enum new values.
fn definition(kind: &Kind, is_in_request: bool) -> Value {
    match kind {
        Kind::Message(message) => {
            let file = message.parent_file();
            let is_required = |field: &FieldDescriptor| {
                if is_in_request {
                    field.containing_oneof().is_none()
                        && !field.is_list()
                        && comment(&file, field.path()).starts_with("Required.")
                } else {
                    !field.supports_presence()
                }
            };
            let name = |field: &FieldDescriptor| field.json_name().to_owned();
            json!({
                "type": "object",
                "description": comment(&file, message.path()),
                "properties": message.fields().map(|field| (name(&field), property(&field))).collect::<Value>(),
                "required": message.fields().filter(is_required).map(|field| name(&field)).collect::<Value>(),
                "additionalProperties": !is_in_request,
            })
        }
        Kind::Enum(values) => {
            let file = values.parent_file();
            let mut description = format!("{}\n", comment(&file, values.path()));
            for value in values.values() {
                description +=
                    &format!("\n* `{}`: {}", value.name(), comment(&file, value.path()).replace('\n', " "));
            }
            let names: Value = values.values().map(|value| value.name().to_owned()).collect();
            json!({"type": "string", "description": description, "enum": names})
        }
        scalar => schema(scalar),
    }
}

fn property(field: &FieldDescriptor) -> Value {
    let mut property = match field.kind() {
        Kind::Message(entry) if field.is_map() => {
            json!({"type": "object", "additionalProperties": schema(&entry.map_entry_value_field().kind())})
        }
        kind if field.is_list() => json!({"type": "array", "items": schema(&kind)}),
        kind => schema(&kind),
    };
    let mut description = comment(&field.parent_file(), field.path());
    if let Some(oneof) = field.containing_oneof().filter(|oneof| oneof.fields().len() > 1) {
        let names: Vec<_> = oneof.fields().map(|field| format!("`{}`", field.json_name())).collect();
        description += &format!("\n\nOnly one of {}.", names.join(", "));
    }
    property["description"] = description.into();
    property
}

fn schema(kind: &Kind) -> Value {
    match kind {
        Kind::Message(message) => well_known(message).unwrap_or_else(|| reference(message.full_name())),
        Kind::Enum(values) => reference(values.full_name()),
        Kind::String => json!({"type": "string"}),
        Kind::Bytes => json!({"type": "string", "contentEncoding": "base64"}),
        Kind::Bool => json!({"type": "boolean"}),
        Kind::Double | Kind::Float => json!({"type": "number"}),
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => json!({"type": "integer", "format": "int32"}),
        Kind::Uint32 | Kind::Fixed32 => json!({"type": "integer", "minimum": 0, "maximum": u32::MAX}),
        // JavaScript would round them as numbers.
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => json!({"type": "string", "pattern": "^-?[0-9]+$"}),
        Kind::Uint64 | Kind::Fixed64 => json!({"type": "string", "pattern": "^[0-9]+$"}),
    }
}

/// Messages that have a JSON form of their own.
fn well_known(message: &MessageDescriptor) -> Option<Value> {
    Some(match message.full_name() {
        "google.protobuf.Duration" => {
            json!({"type": "string", "pattern": r"^-?[0-9]+(\.[0-9]{1,9})?s$", "examples": ["30s"]})
        }
        "google.protobuf.Timestamp" => json!({"type": "string", "format": "date-time"}),
        "google.protobuf.Any" => json!({"type": "object", "properties": {"@type": {"type": "string"}}}),
        _ => return None,
    })
}

fn error() -> Value {
    let text = |description: &str| json!({"type": "string", "description": description});
    let detail = json!({"type": "object", "required": ["type", "value"], "properties": {
        "type": text("A message such as `google.rpc.ErrorInfo`."),
        "value": text("The message as protobuf, in base64."),
        "debug": {"type": "object", "description": "The message as JSON."},
    }});
    json!({"type": "object", "required": ["code", "message"], "properties": {
        "code": text("The gRPC code in lower case, such as `unavailable`."),
        "message": text("For people. It may change."),
        "reason": text("A stable name such as `LEASE_LOST`. docs/reference/errors.md lists all."),
        "outcome": {"enum": ["not-applied", "unknown"], "description": "Whether the call may have changed something."},
        "details": {"type": "array", "items": detail},
        "results": {"type": "array", "description": "If every entry of a batch has failed: as in its answer."},
        "entries": {"type": "array", "description": "The same for `BatchGet`."},
    }})
}

fn reference(name: &str) -> Value {
    json!({"$ref": format!("#/components/schemas/{name}")})
}

/// The comment before a part of a file.
fn comment(file: &FileDescriptor, path: &[i32]) -> String {
    let mut locations = file.file_descriptor_proto().source_code_info.iter().flat_map(|info| &info.location);
    let text =
        locations.find(|location| location.path == path).map_or("", |location| location.leading_comments());
    text.lines().map(|line| line.strip_prefix(' ').unwrap_or(line)).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn document_defines_all_that_it_refers_to() {
        let document = document(&DescriptorPool::decode(FILE_DESCRIPTOR_SET).unwrap());
        let text = document.to_string();
        for rest in text.split(r##""$ref":"#"##).skip(1) {
            let pointer = rest.split('"').next().unwrap();
            assert!(document.pointer(pointer).is_some(), "{pointer}");
        }
        let acquire = &document["paths"]["/majority.v1.LockService/Acquire"]["post"];
        assert!(acquire["description"].as_str().unwrap().starts_with("Acquires a lock"));
        let schemas = &document["components"]["schemas"];
        assert_eq!(schemas["majority.v1.AcquireRequest"]["required"], json!(["name"]));
        assert_eq!(
            schemas["majority.v1.CheckTokenResponse"]["required"],
            json!(["highest", "held", "highestFencingToken"])
        );
    }
}
