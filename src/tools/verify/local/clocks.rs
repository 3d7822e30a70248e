//! [`ServerClocks`]: moves the wall clocks of the servers, with libfaketime.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The library reads its file again after this time. It counts in whole seconds.
const CACHED_SECONDS: u64 = 1;
/// All servers have followed a step after this time.
pub const FOLLOW_WITHIN: Duration = Duration::from_secs(CACHED_SECONDS + 2);

pub struct ServerClocks {
    library: PathBuf,
    /// Has the offset from the real time.
    file: PathBuf,
}

/// Where packages and `make install` put libfaketime; `None` if it is not installed.
pub fn find_library() -> Option<PathBuf> {
    let of_debian = format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH);
    let folders = [of_debian.as_str(), "/usr/lib64", "/usr/lib", "/usr/local/lib"];
    folders
        .iter()
        .map(|folder| Path::new(folder).join("faketime/libfaketimeMT.so.1"))
        .find(|file| file.exists())
}

impl ServerClocks {
    /// # Errors
    /// A message for the user.
    pub fn new(library: PathBuf, folder: &Path) -> Result<Self, String> {
        let clocks = Self { library, file: folder.join("clock") };
        clocks.set_offset(0).map(|()| clocks)
    }

    /// The environment of a server.
    pub fn variables(&self) -> Vec<(&'static str, OsString)> {
        // libc must come before jemalloc, which would read the clock before libfaketime is ready.
        let has_glibc = Path::new("/etc/ld.so.cache").exists();
        let libc = if has_glibc { ":libc.so.6" } else { "" };
        vec![
            ("LD_PRELOAD", format!("{}{libc}", self.library.display()).into()),
            ("FAKETIME_TIMESTAMP_FILE", self.file.clone().into()),
            ("FAKETIME_CACHE_DURATION", CACHED_SECONDS.to_string().into()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".into()),
        ]
    }

    /// # Errors
    /// A message for the user.
    pub fn set_offset(&self, seconds: i64) -> Result<(), String> {
        // A server must never read half a file.
        let new = self.file.with_extension("new");
        std::fs::write(&new, format!("{seconds:+}\n"))
            .and_then(|()| std::fs::rename(&new, &self.file))
            .map_err(|error| format!("can't write {}: {error}", self.file.display()))
    }
}
