//! What the `.proto` files say about methods and messages, at run time.

use std::sync::LazyLock;

use prost::Message;
use prost_reflect::{DescriptorPool, MessageDescriptor, MethodDescriptor};
use prost_types::FileDescriptorSet;

use super::method::Method;
use crate::proto::FILE_DESCRIPTOR_SET;

/// The API, health checks and the details of errors. Built by the first request that is JSON, or large.
pub(super) static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
    let sets = [FILE_DESCRIPTOR_SET, tonic_health::pb::FILE_DESCRIPTOR_SET];
    let files =
        sets.into_iter().flat_map(|set| FileDescriptorSet::decode(set).expect("prost has built it").file);
    let mut pool = DescriptorPool::new();
    for file in files {
        pool.add_file_descriptor_proto(file).expect("a test builds this pool");
    }
    pool
});

/// The description of a method whose client sends one message.
pub(super) fn of_method(method: &Method) -> MethodDescriptor {
    let found = method.path[1..].split_once('/').and_then(|(service, name)| {
        POOL.get_service_by_name(service)?.methods().find(|method| method.name() == name)
    });
    found.expect("a test compares the table of methods with the descriptions")
}

/// The description of a message of the API.
pub(super) fn of_message<M: prost::Name>() -> MessageDescriptor {
    POOL.get_message_by_name(&M::full_name()).expect("the message is part of the API")
}
