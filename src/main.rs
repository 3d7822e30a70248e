//! The binary: parses the command line and runs a command.

use std::process::ExitCode;

/// The daemon allocates in one thread what it frees in another, many times for each call; glibc's allocator takes a quarter of
/// its time for that.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    if cfg!(target_feature = "crt-static") {
        use_built_in_resolvers();
    }
    majorityd::cli::main()
}

/// The loader calls this before the allocator's constructor, which has the priority 101.
#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "a constructor that allocates nothing, with one call into C")]
#[unsafe(link_section = ".init_array.00100")]
#[used]
static NOTE_INHERITED: extern "C" fn() = {
    extern "C" fn note_inherited() {
        use majorityd_command::watchdog::{INHERITED, Inherited};
        use nix::libc;

        // SAFETY: zeros are a valid `sigaction`, and without a new action the call only fills in the old one.
        let ignores_sigpipe = unsafe {
            let mut action: libc::sigaction = std::mem::zeroed();
            libc::sigaction(libc::SIGPIPE, std::ptr::null(), &raw mut action);
            action.sa_sigaction == libc::SIG_IGN
        };
        let has_huge_pages = rustix::thread::transparent_huge_pages_are_disabled() == Ok(false);
        let _ = INHERITED.set(Inherited { has_huge_pages, ignores_sigpipe });
    }
    note_inherited
};

/// Users copy the image's static binary into their own images. There, glibc would load the libraries that
/// `/etc/nsswitch.conf` names, and crash because they are for another version. These two are built in since 2.34.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[expect(unsafe_code, reason = "one call into C, with constant strings")]
fn use_built_in_resolvers() {
    use std::ffi::{c_char, c_int};

    unsafe extern "C" {
        fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
    }
    // SAFETY: this is its signature in <nss.h>, and no other thread runs yet.
    unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) };
}
