//! What the commands of majorityd share, those in `src/cli` and those in `src/tools`: flags, output, error messages,
//! exit codes, and the care for child processes.

pub mod connect;
pub mod exit_code;
pub mod failure;
pub mod message;
pub mod os;
pub mod output;
pub mod reaper;
pub mod signals;
pub mod stderr;
pub mod watchdog;
