//! The clients of a run, one kind in each file. They call the daemons and record the answers.

pub mod cells;
pub mod consumers;
pub mod crowd;
pub mod dead_holders;
pub mod groups;
pub mod keys;
pub mod late_writers;
pub mod locks;
pub mod losses;
pub mod operators;
pub mod pipeline;
pub mod producers;
pub mod queues;
pub mod resizer;
pub mod sessions;
mod several_locks;
pub(crate) mod timers;
pub mod watchers;
pub mod workflows;

/// The end of all names at this time. With `new_names` it changes five times a second, so that clients race for
/// absent registers.
fn generation(world: &crate::world::World, new_names: bool) -> String {
    let elapsed = world.now().since(majorityd_engine::runtime::Moment::ZERO);
    if new_names { format!("/{}", elapsed.as_millis() / 200) } else { String::new() }
}
