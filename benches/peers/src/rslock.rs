//! rslock: a Redlock client that calls the Redis servers directly.

use std::time::Duration;

use rslock::LockManager;

use crate::generator::{LoadReport, Work};
use crate::{LEASE, Load};

/// Maximum random pause between attempts, as in its documentation.
const RETRY_DELAY: Duration = Duration::from_millis(200);

struct Caller {
    manager: LockManager,
    name: String,
}

impl Work for Caller {
    async fn once(&mut self) -> Result<(), String> {
        let lock = loop {
            match self.manager.lock(self.name.as_bytes(), LEASE).await {
                Ok(lock) => break lock,
                Err(rslock::LockError::Unavailable) => {}
                Err(error) => return Err(error.to_string()),
            }
        };
        self.manager.unlock(&lock).await;
        Ok(())
    }
}

/// All callers share the lock managers. Their number is that of connections in the other tests.
pub async fn run(servers: &[String], load: &Load) -> LoadReport {
    let managers: Vec<LockManager> = (0..load.connections)
        .map(|_| {
            let mut manager = LockManager::new(servers.to_vec());
            manager.set_retry(3, RETRY_DELAY);
            manager
        })
        .collect();
    let callers = (0..load.callers).map(|number| Caller {
        manager: managers[number as usize % managers.len()].clone(),
        name: load.name(number),
    });
    load.put_on(callers.collect()).await
}
