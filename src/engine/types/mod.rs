//! Values that every module uses: names and ids, tokens and ballots, quorum sizes, limits. Pure;
//! imports only [`runtime`](crate::runtime).

pub mod duration;
pub mod ids;
pub mod index_set;
pub mod kind;
pub mod level;
pub mod limits;
pub mod memory;
pub mod quorum;
pub mod ticket;
pub mod token;
