//! Opens the file of an import. The checksum is at its end, so it is read twice: no damaged value is stored.

use std::fs::File;
use std::io::{self, Read, Seek as _, SeekFrom, Write as _};
use std::os::fd::AsFd as _;
use std::path::Path;

use super::format::{BackupReader, FileError};

/// The name that stands for stdin.
pub(super) const STDIN: &str = "-";

/// Opens a file, or stdin.
pub(super) fn open(path: &Path) -> io::Result<File> {
    if path == STDIN { io::stdin().as_fd().try_clone_to_owned().map(File::from) } else { File::open(path) }
}

/// Checks the checksums of a file, and returns it to be read again.
pub(super) fn verified(mut file: File) -> Result<Box<dyn Read>, FileError> {
    let unreadable = |error| FileError::Read(1, error);
    if file.metadata().map_err(unreadable)?.is_file() {
        let start = file.stream_position().map_err(unreadable)?;
        BackupReader::new(&file, false)?.verify()?;
        file.seek(SeekFrom::Start(start)).map_err(unreadable)?;
        return Ok(Box::new(file));
    }
    // It has no name, so no other user can open it, and it is gone however this process ends.
    let mut copy = match tempfile::tempfile() {
        Ok(copy) => copy,
        Err(error) => {
            eprintln!("majorityd: {}\n  The checksum is checked only after the import.", no_copy(&error));
            return Ok(Box::new(file));
        }
    };
    BackupReader::new(Tee { input: &file, copy: &copy }, false)?.verify()?;
    copy.rewind().map_err(unreadable)?;
    Ok(Box::new(copy.chain(file)))
}

/// Copies what is read.
struct Tee<'a> {
    input: &'a File,
    copy: &'a File,
}

impl Read for Tee<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.input.read(buffer)?;
        self.copy.write_all(&buffer[..length]).map_err(|error| io::Error::other(no_copy(&error)))?;
        Ok(length)
    }
}

fn no_copy(error: &io::Error) -> String {
    let folder = std::env::temp_dir();
    format!(
        "can't keep a copy of the input in {folder:?}: {error}; set TMPDIR to another folder, or import a file"
    )
}
