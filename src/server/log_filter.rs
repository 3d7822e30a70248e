//! Follows `log.filter` in the configuration file while the daemon runs.

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::client::text;
use crate::config::LogConfig;
use crate::runtime::Runtime;
use crate::telemetry::log;

const READ_INTERVAL: Duration = Duration::from_secs(2);

/// Applies each change of the setting in this file, even if a flag or a variable gave the `first` filter.
pub async fn follow(file: PathBuf, first: String, runtime: Runtime) {
    // A pipe can be read only once.
    if !tokio::fs::metadata(&file).await.is_ok_and(|file| file.is_file()) {
        return;
    }
    let mut last = read(&file).await.flatten();
    let unset = if last.as_ref() == Some(&first) { LogConfig::default().filter } else { first };
    loop {
        runtime.sleep(READ_INTERVAL).await;
        let Some(found) = read(&file).await.filter(|found| *found != last) else { continue };
        let filter = found.as_deref().unwrap_or(&unset);
        match log::set_filter(filter) {
            Ok(()) => tracing::info!(filter, "log.filter has changed"),
            Err(error) => {
                tracing::error!(filter, %error, "the new log.filter is invalid; the earlier one stays")
            }
        }
        last = found;
    }
}

/// The setting, if the file has it. `None` while the file is missing, empty or no TOML.
async fn read(file: &Path) -> Option<Option<String>> {
    let text = text::decode(&text::reread(file).await.ok()?).ok().filter(|text| !text.trim().is_empty())?;
    let settings: toml::Table = text.parse().ok()?;
    Some(settings.get("log").and_then(|log| log.get("filter")?.as_str()).map(str::to_owned))
}
