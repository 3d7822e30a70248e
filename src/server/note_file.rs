//! [`NoteFile`]: keeps the daemon's [`ClusterNote`] over a restart. The daemon works without the file.

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ring::digest;

use crate::config::Settings;
use crate::consensus::{Cluster, ClusterNote};

/// The file with the note of one daemon.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NoteFile {
    path: PathBuf,
    /// Whether no other daemon uses its folder. A note in a shared one may be that of a test on the same ports.
    pub is_own: bool,
}

impl NoteFile {
    /// The file of a daemon with these settings and this environment; `None` if that names no folder.
    ///
    /// `STATE_DIRECTORY` belongs to one daemon, so its note holds whatever the addresses are. The
    /// daemons of all clusters of a user share the other folders, so there the addresses select the file.
    pub fn of(settings: &Settings, variable: impl Fn(&str) -> Option<OsString>) -> Option<Self> {
        // systemd separates several folders by colons.
        let folder = |name| std::env::split_paths(&variable(name)?).next().filter(|path| path.is_absolute());
        let name = &settings.cluster.name;
        if let Some(own) = folder("STATE_DIRECTORY") {
            return Some(Self { path: own.join(format!("{name}.json")), is_own: true });
        }
        let shared = folder("XDG_STATE_HOME").or_else(|| Some(folder("HOME")?.join(".local/state")))?;
        let mut locations: Vec<_> =
            settings.nodes.addresses.iter().map(|address| address.location()).collect();
        locations.sort();
        let digest = digest::digest(&digest::SHA256, locations.join(" ").as_bytes());
        let digits: String = digest.as_ref()[..8].iter().map(|byte| format!("{byte:02x}")).collect();
        Some(Self { path: shared.join("majorityd").join(format!("{name}-{digits}.json")), is_own: false })
    }

    /// Reads the note, if there is one.
    pub fn load(&self) -> Option<ClusterNote> {
        let file = self.path.display();
        match std::fs::read(&self.path).and_then(|bytes| Ok(serde_json::from_slice::<ClusterNote>(&bytes)?)) {
            Ok(note) => {
                let servers = note.servers.join(",");
                tracing::info!(%file, id = %note.id, servers, "this daemon has a note of its cluster");
                Some(note)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => {
                tracing::warn!(%file, %error, "the note of this daemon's cluster can't be read, and is ignored");
                None
            }
        }
    }

    /// Stores the note whenever it changes. `is_needed` says whether the first failure is worth a warning.
    pub async fn keep(self, cluster: Arc<Cluster>, mut stored: Option<ClusterNote>, mut is_needed: bool) {
        loop {
            let refreshed = cluster.views.refreshed();
            let note = cluster.note.lock().clone();
            if let Some(note) = note.filter(|note| stored.as_ref() != Some(note)) {
                stored = Some(note.clone());
                let path = self.path.clone();
                let written = tokio::task::spawn_blocking(move || write(&path, &note)).await;
                let file = self.path.display();
                match written.unwrap_or_else(|stopped| Err(io::Error::other(stopped))) {
                    Ok(()) => tracing::debug!(%file, "noted this daemon's cluster"),
                    Err(error) if std::mem::take(&mut is_needed) => tracing::warn!(
                        %file,
                        %error,
                        "can't note this daemon's cluster, so after a restart it could create a second one (split brain): set \
                         STATE_DIRECTORY to a folder that it may write, or leave cluster.founding and cluster.bootstrap unset"
                    ),
                    Err(error) => tracing::debug!(%file, %error, "can't note this daemon's cluster"),
                }
            }
            refreshed.await;
        }
    }
}

/// Replaces the file in one step, so that a power cut leaves the old note or the new one.
fn write(path: &Path, note: &ClusterNote) -> io::Result<()> {
    let folder = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    std::fs::create_dir_all(folder)?;
    let mut file = tempfile::NamedTempFile::new_in(folder)?;
    writeln!(file, "{}", serde_json::to_string(note)?)?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    std::fs::File::open(folder)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::NodeAddress;
    use crate::types::ids::ClusterId;
    use crate::types::token::Ballot;

    fn file(addresses: &[&str], variables: &[(&str, &str)]) -> Option<PathBuf> {
        let mut settings = Settings::default();
        settings.nodes.addresses = addresses.iter().map(|text| NodeAddress::parse(text).unwrap()).collect();
        let variable =
            |wanted: &str| variables.iter().find(|(name, _)| *name == wanted).map(|(_, value)| value.into());
        NoteFile::of(&settings, variable).map(|file| file.path)
    }

    #[test]
    fn addresses_select_the_file_only_in_a_shared_folder() {
        let own = ("STATE_DIRECTORY", "/var/lib/a:/var/lib/b");
        let home = ("HOME", "/home/me");
        assert_eq!(file(&["a"], &[home, own]), Some("/var/lib/a/majorityd.json".into()));
        let shared = file(&["a", "b"], &[home, ("XDG_STATE_HOME", "relative")]).unwrap();
        assert!(shared.starts_with("/home/me/.local/state/majorityd"), "{shared:?}");
        assert_eq!(file(&["redis://:secret@b:6379", "a"], &[home]), Some(shared.clone()));
        assert_ne!(file(&["a", "c"], &[home]), Some(shared));
        assert_eq!(file(&["a"], &[]), None);
    }

    #[test]
    fn note_is_read_back_and_a_damaged_one_ignored() {
        let folder = tempfile::tempdir().unwrap();
        let file = NoteFile { path: folder.path().join("new/note.json"), is_own: true };
        assert_eq!(file.load(), None);
        let note = ClusterNote {
            id: ClusterId::random(|| u64::MAX),
            servers: vec!["a:1".into()],
            since: Ballot::ZERO,
            configured: Vec::new(),
            last: Default::default(),
        };
        write(&file.path, &note).unwrap();
        assert_eq!(file.load(), Some(note.clone()));
        let mut earlier = serde_json::to_value(&note).unwrap();
        earlier.as_object_mut().unwrap().remove("last").unwrap();
        std::fs::write(&file.path, earlier.to_string()).unwrap();
        assert_eq!(file.load(), Some(note), "the last list may be absent");
        std::fs::write(&file.path, "{").unwrap();
        assert_eq!(file.load(), None);
    }
}
