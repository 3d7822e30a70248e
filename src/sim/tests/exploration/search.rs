//! Visits every state of a scene, breadth first, so that the first violation has a shortest trace.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};

use super::calls::Subject;
use super::cluster::{Cluster, Scene, State};

/// Returns the number of states, or a trace that breaks a promise.
pub fn explore<K: Subject>(scene: Scene) -> Result<usize, String> {
    let mut cluster = Cluster::<K>::new(scene);
    let mut open = VecDeque::from(cluster.first_states());
    // A first state is its own parent.
    let mut parents: HashMap<u64, u64> =
        open.iter().map(|state| (state.fingerprint(), state.fingerprint())).collect();
    let mut steps = Vec::new();
    while let Some(state) = open.pop_front() {
        let parent = state.fingerprint();
        cluster.steps(&state, &mut steps);
        for (_, next) in steps.drain(..) {
            let Entry::Vacant(entry) = parents.entry(next.fingerprint()) else { continue };
            entry.insert(parent);
            if let Err(broken) = cluster.check(&next) {
                return Err(format!("{}{broken}", trace(&mut cluster, &parents, next)));
            }
            open.push_back(next);
        }
    }
    Ok(parents.len())
}

fn trace<K: Subject>(cluster: &mut Cluster<K>, parents: &HashMap<u64, u64>, last: State) -> String {
    let parent = |child: &u64| Some(parents[child]).filter(|parent| parent != child);
    let mut path = Vec::from_iter(std::iter::successors(Some(last.fingerprint()), parent));
    let first = path.pop();
    let mut state = cluster.first_states().into_iter().find(|state| Some(state.fingerprint()) == first);
    let mut lines = String::new();
    for (number, wanted) in (1..).zip(path.into_iter().rev()) {
        let before = state.expect("the search began there");
        let mut steps = Vec::new();
        cluster.steps(&before, &mut steps);
        let (event, after) =
            steps.into_iter().find(|(_, next)| next.fingerprint() == wanted).expect("as before");
        lines += &format!("{number:3}. {}\n", cluster.describe(&before, event, &after));
        state = Some(after);
    }
    lines
}
