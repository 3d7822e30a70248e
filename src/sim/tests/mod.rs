//! The tests of the simulation. They are modules of the library, so that the slow optimised build
//! compiles one program instead of several.

mod directed;
mod exploration;
mod seeds;
mod transcripts;

/// Most allocations of a run are Lua garbage, which mimalloc handles faster.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
