//! [`RequestArchive`]: the plain request ids that busy keys have pushed out
//! (`docs/internals/design/keys.md#plain-ids`). Each is a hidden key without a value, which expires like the
//! history of any deleted key.

use futures::future::{self, Either};
use futures::lock::Mutex;

use super::Mutation;
use super::change::{KeyAnswer, KeyChange, KeyKind, first_answer};
use super::value::CompletedRequest;
use crate::consensus::register::{RegisterError, Registers};
use crate::runtime::Moment;
use crate::types::ids::{Key, RequestId};
use crate::types::kind::ARCHIVE_PREFIX;

/// For how many keys a daemon archives requests at the same time.
const LANES: usize = 64;

pub(super) struct RequestArchive {
    registers: Registers<KeyKind>,
    /// All writes that wait for a key are asked to store the same requests, and one is enough. Each lane has its
    /// last key, with the serial that it has reached.
    lanes: [Mutex<Option<(Key, u64)>>; LANES],
}

fn name_of(key: &Key, RequestId(high, low): RequestId) -> String {
    format!("{ARCHIVE_PREFIX}{high:016x}{low:016x}{key}")
}

impl RequestArchive {
    pub fn new(registers: Registers<KeyKind>) -> Self {
        Self { registers, lanes: std::array::from_fn(|_| Mutex::default()) }
    }

    /// Stores requests of a key, given with their serials. Returns the last serial; zero for none.
    pub async fn store(
        &self,
        key: &Key,
        requests: Vec<(u64, CompletedRequest)>,
        deadline: Moment,
    ) -> Result<u64, RegisterError> {
        let Some(&(last, _)) = requests.last() else { return Ok(0) };
        let clock = &self.registers.cluster().runtime.clock;
        let began = clock.now();
        let lane = &self.lanes[crc32fast::hash(key.as_str().as_bytes()) as usize % LANES];
        let Either::Left((mut lane, _)) = future::select(lane.lock(), clock.sleep_until(deadline)).await
        else {
            return Err(RegisterError::DeadlineExceeded { waited: clock.now().since(began) });
        };
        let stored = lane.as_ref().filter(|(last_key, _)| last_key == key).map_or(0, |(_, serial)| *serial);
        let missing = requests.into_iter().filter(|(serial, _)| *serial > stored);
        let changes = missing.map(async |(_, request)| {
            self.registers.change(&name_of(key, request.id), KeyChange::Archive(request), deadline).await
        });
        future::try_join_all(changes).await?;
        *lane = Some((key.clone(), last.max(stored)));
        Ok(last)
    }

    /// The answer to a write whose id is in the archive.
    pub async fn find(
        &self,
        key: &Key,
        mutation: &Mutation,
        deadline: Moment,
    ) -> Result<Option<KeyAnswer>, RegisterError> {
        let Some(id) = mutation.request else { return Ok(None) };
        Ok(first_answer(mutation, &self.registers.read(&name_of(key, id), deadline).await?.value))
    }
}
