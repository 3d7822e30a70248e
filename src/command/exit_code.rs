//! The exit codes of all commands. Codes from 64 on are those of `sysexits.h`. Scripts rely on
//! them.

/// Success.
pub const EXIT_OK: u8 = 0;
/// The command failed.
pub const EXIT_FAILURE: u8 = 1;
/// The configuration is invalid.
pub const EXIT_CONFIG: u8 = 2;
/// The command line is invalid (EX_USAGE).
pub const EXIT_USAGE: u8 = 64;
/// No daemon answers, or it has no quorum (EX_UNAVAILABLE).
pub const EXIT_UNAVAILABLE: u8 = 69;
/// The same command may succeed later (EX_TEMPFAIL).
pub const EXIT_TRY_LATER: u8 = 75;
/// The lock was lost, so the command under it was ended (EX_PROTOCOL, which nothing else here
/// uses).
pub const EXIT_LOST: u8 = 76;
/// The command under a lease can't be run, as in a shell.
pub const EXIT_NOT_EXECUTABLE: u8 = 126;
/// The command under a lease was not found, as in a shell.
pub const EXIT_NO_COMMAND: u8 = 127;
