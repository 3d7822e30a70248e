//! [`DueChores`]: chores that are due, served round-robin by their owners. Pure.
//!
//! The nodes hand out chores in one order. If `ads/` has 1,000 schedules for midnight and `billing/` one, that one
//! could wait for all others. Here it waits for one pass.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::value::Chore;

/// Chores that a daemon has claimed and not begun.
#[derive(Default)]
pub struct DueChores {
    by_owner: BTreeMap<String, VecDeque<Chore>>,
    /// The owners, the next one first.
    rotation: VecDeque<String>,
    /// The names of all these chores.
    names: BTreeSet<String>,
}

impl DueChores {
    /// The number of chores.
    pub fn count(&self) -> usize {
        self.names.len()
    }

    /// Adds a chore, unless it is there. It belongs to the longest of these prefixes that its name has, or to the
    /// part of its name before the first slash.
    pub fn add(&mut self, chore: Chore, prefixes: &[String]) {
        if !self.names.insert(chore.name()) {
            return;
        }
        let name = match &chore {
            Chore::Plan(_) => "\0/",
            Chore::Schedule(name) => name.as_str(),
            Chore::Expiry(queue) => queue.as_str(),
        };
        let granted = prefixes.iter().filter(|prefix| !prefix.is_empty() && name.starts_with(*prefix));
        let folder = name.split_once('/').map_or("", |(folder, _)| folder);
        let owner = granted.max_by_key(|prefix| prefix.len()).map_or(folder, String::as_str).to_owned();
        if !self.by_owner.contains_key(&owner) {
            self.rotation.push_back(owner.clone());
        }
        self.by_owner.entry(owner).or_default().push_back(chore);
    }

    /// Removes the first chore of the next owner.
    pub fn take(&mut self) -> Option<Chore> {
        let owner = self.rotation.pop_front()?;
        let chores = self.by_owner.get_mut(&owner)?;
        let chore = chores.pop_front()?;
        if chores.is_empty() {
            self.by_owner.remove(&owner);
        } else {
            self.rotation.push_back(owner);
        }
        self.names.remove(&chore.name());
        Some(chore)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ids::ScheduleName;

    #[test]
    fn owners_are_served_round_robin() {
        for (prefixes, added, taken) in [
            ("", "a/1 a/2 a/1 a/3 b/1 c d", "a/1 b/1 c a/2 d a/3"),
            ("", "x/a1 x/a2 x/b1", "x/a1 x/a2 x/b1"),
            ("x/ x/a", "x/a1 x/a2 x/b1", "x/a1 x/b1 x/a2"),
        ] {
            let prefixes = Vec::from_iter(prefixes.split(' ').map(str::to_owned));
            let mut backlog = DueChores::default();
            for name in added.split(' ') {
                backlog.add(Chore::Schedule(ScheduleName::parse(name).unwrap()), &prefixes);
            }
            let names = std::iter::from_fn(|| backlog.take()).map(|chore| chore.name()[3..].to_owned());
            assert_eq!(names.collect::<Vec<_>>().join(" "), taken);
            assert_eq!((backlog.count(), backlog.by_owner.len()), (0, 0));
        }
    }
}
