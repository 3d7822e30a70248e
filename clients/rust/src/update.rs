//! Changes a key with a function of its value.

use tonic::{Code, Status};
use tonic_types::StatusExt as _;

use super::core::Client;
use crate::proto::v1;
use crate::proto::v1::set_request::{Content, Precondition};
use crate::runtime::Entropy;

/// A random UUID (version 4) for the `request_id` of a write. The daemons recognize a repeated write by
/// it.
pub fn request_id(entropy: &dyn Entropy) -> String {
    let number = entropy.next_u128() & !(0xf000 << 64) & !(0b11 << 62) | 0x4000 << 64 | 0b10 << 62;
    let digits = format!("{number:032x}");
    format!("{}-{}-{}-{}-{}", &digits[..8], &digits[8..12], &digits[12..16], &digits[16..20], &digits[20..])
}

impl Client {
    /// Sets a key to what `change` makes of its value, which is `None` if the key has none. Calls
    /// `change` again if another client has written meanwhile. Returns the new value.
    ///
    /// The new value has no TTL, even if the old one had.
    ///
    /// # Errors
    /// If a read or write fails. [`Client::write`] says after which errors the value may have been set.
    pub async fn update(
        &self,
        key: &str,
        change: impl Fn(Option<&[u8]>) -> Vec<u8>,
    ) -> Result<Vec<u8>, Status> {
        let mut daemons = self.daemons();
        loop {
            let found = daemons.get(key).await?;
            let value = change(found.as_ref().map(|found| &*found.value));
            let precondition =
                found.map_or(Precondition::Absent(true), |found| Precondition::Version(found.version));
            let message = v1::SetRequest {
                key: key.to_owned(),
                content: Some(Content::Value(value.clone().into())),
                precondition: Some(precondition),
                ..v1::SetRequest::default()
            };
            match daemons.write(message).await {
                Ok(_) => return Ok(value),
                Err(status) if is_outdated(&status) => {}
                Err(status) => return Err(status),
            }
        }
    }
}

/// Whether another client has written the key since it was read.
fn is_outdated(status: &Status) -> bool {
    let reason = status.get_details_error_info().map(|info| info.reason);
    status.code() == Code::FailedPrecondition && reason.as_deref() == Some("PRECONDITION_FAILED")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::system;

    #[tokio::test]
    async fn request_ids_are_unique_version_4_uuids() {
        let entropy = system::runtime().entropy;
        let id = request_id(&*entropy);
        assert_eq!(id.split('-').map(str::len).collect::<Vec<_>>(), [8, 4, 4, 4, 12], "{id}");
        assert_eq!(&id[14..15], "4", "{id}");
        assert!(matches!(&id[19..20], "8" | "9" | "a" | "b"), "{id}");
        assert_ne!(id, request_id(&*entropy));
    }
}
