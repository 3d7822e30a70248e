//! [`KeyCheck`]: checks that the calls of one key are linearizable.
//!
//! In general that needs a search for an order of all calls. Here the daemon's versions claim an order, and each
//! write has a value of its own, so each call can be checked as it ends:
//!
//! 1. A call finds the key in no earlier state than any call that had ended before it was sent.
//! 2. A read has the value of a write that was sent and not refused. Values and versions go one to one.
//! 3. Nothing comes between a conditional write and the version that it has replaced.

use std::collections::BTreeMap;
use std::rc::Rc;

use crate::verify::call::SeenCall;
use crate::verify::judge::{Guarantee, Judge};

/// How many writes and states are kept. A call that is older gets fewer checks.
const WINDOW: usize = 512;

/// The states of a key in their order: a version, and whether it was deleted. A new key is `(0, true)`.
type State = (u64, bool);

/// The latest state that a call has found, with that call.
#[derive(Clone)]
pub struct KeyFloor(State, Option<Rc<SeenCall>>);

struct Write {
    /// When it was sent.
    floor: KeyFloor,
    /// The version that it requires.
    replaces: Option<u64>,
    is_delete: bool,
    /// The state that it has made, and the call that shows this.
    made: Option<(State, Rc<SeenCall>)>,
    refusal: Option<Rc<SeenCall>>,
}

pub struct KeyCheck {
    name: String,
    floor: KeyFloor,
    /// By their number, which is also their value.
    writes: BTreeMap<u64, Write>,
    /// The write that has made each state.
    states: BTreeMap<State, u64>,
    /// Refused writes since the last read.
    refusals: u32,
    /// The version of the latest delete that is no longer in `writes`, unless it was refused.
    forgotten_delete: u64,
}

impl KeyCheck {
    pub fn new(name: String) -> Self {
        let (writes, states) = Default::default();
        Self { name, floor: KeyFloor((0, true), None), writes, states, refusals: 0, forgotten_delete: 0 }
    }

    /// Call this before a read is sent.
    pub fn floor(&self) -> KeyFloor {
        self.floor.clone()
    }

    /// Call this before a write is sent. Returns its number. A delete must name a version.
    pub fn begin_write(&mut self, replaces: Option<u64>, is_delete: bool) -> u64 {
        let number = self.writes.last_key_value().map_or(1, |(last, _)| last + 1);
        self.writes
            .insert(number, Write { floor: self.floor(), replaces, is_delete, made: None, refusal: None });
        if self.writes.len() > WINDOW
            && let Some((_, Write { is_delete: true, refusal: None, replaces: Some(version), .. })) =
                self.writes.pop_first()
        {
            self.forgotten_delete = self.forgotten_delete.max(version);
        }
        number
    }

    /// The write has succeeded. The version of a delete is the one that it has named.
    pub fn written(&mut self, judge: &Judge, number: u64, version: u64, call: &Rc<SeenCall>) {
        let Some(write) = self.writes.get(&number) else { return };
        let state = (version, write.is_delete);
        let result = self.place(number, state, call);
        self.conclude(judge, result, state, call);
    }

    pub fn refused(&mut self, judge: &Judge, number: u64, call: &Rc<SeenCall>) {
        let Some(write) = self.writes.get_mut(&number) else { return };
        write.refusal = Some(call.clone());
        match &write.made {
            Some((_, read)) => {
                judge.fail(Guarantee::NotApplied, self.name.clone() + REFUSED_IS_READ, [read, call])
            }
            None => self.refusals += 1,
        }
    }

    /// A read has found this value with this version.
    pub fn read(&mut self, judge: &Judge, floor: &KeyFloor, value: &[u8], version: u64, call: &Rc<SeenCall>) {
        let number = str::from_utf8(value).ok().and_then(|text| text.parse::<u64>().ok());
        let is_forgotten =
            |number| self.writes.first_key_value().is_some_and(|(first, _)| (1..*first).contains(&number));
        let write = number
            .and_then(|number| Some((number, self.writes.get(&number).filter(|write| !write.is_delete)?)));
        let result = match write {
            Some((_, Write { refusal: Some(refusal), .. })) => {
                return judge.fail(
                    Guarantee::NotApplied,
                    self.name.clone() + REFUSED_IS_READ,
                    [refusal, call],
                );
            }
            Some((number, _)) => self.place(number, (version, false), call),
            None if number.is_some_and(is_forgotten) => Ok(()),
            None => Err(("has a value that no client has written", vec![])),
        };
        (0..std::mem::take(&mut self.refusals)).for_each(|_| judge.pass(Guarantee::NotApplied));
        self.conclude(
            judge,
            result.and_then(|()| is_not_before(floor, (version, false))),
            (version, false),
            call,
        );
    }

    /// A write was refused because the key has this other version.
    pub fn found_version(
        &mut self,
        judge: &Judge,
        floor: &KeyFloor,
        wanted: u64,
        version: u64,
        call: &Rc<SeenCall>,
    ) {
        let result = if version == wanted {
            Err(("refused a write for the version that it has", vec![]))
        } else {
            is_not_before(floor, (version, false))
        };
        self.conclude(judge, result, (version, false), call);
    }

    /// A call has found no value. Then the key is new, or some delete may have happened since the floor.
    pub fn found_nothing(&mut self, judge: &Judge, floor: &KeyFloor, call: &Rc<SeenCall>) {
        let deletes = self.writes.values().filter(|write| write.is_delete && write.refusal.is_none());
        let mut versions = deletes.filter_map(|write| write.replaces).chain([self.forgotten_delete]);
        let KeyFloor((version, is_deleted), _) = *floor;
        let result = if is_deleted || versions.any(|deleted| deleted >= version) {
            Ok(())
        } else {
            Err(("has lost its value", floor.1.iter().cloned().collect()))
        };
        self.conclude(judge, result, floor.0, call);
    }

    /// Notes the state that a write has made.
    fn place(&mut self, number: u64, state: State, call: &Rc<SeenCall>) -> Checked {
        let write = &self.writes[&number];
        match &write.made {
            Some((made, _)) if *made == state => return Ok(()),
            Some((_, earlier)) => return Err(("has one write under two versions", vec![earlier.clone()])),
            None => {}
        }
        let is_in_order = match write.replaces {
            Some(version) => is_not_before(&write.floor, (version, false)),
            None => is_not_before(&write.floor, (state.0.saturating_sub(1), true)),
        };
        let result = is_in_order.and_then(|()| self.fits(state, write.replaces));
        self.writes.entry(number).and_modify(|write| write.made = Some((state, call.clone())));
        self.states.insert(state, number);
        if self.states.len() > WINDOW {
            self.states.pop_first();
        }
        result
    }

    /// Rule 3, for a new state and its neighbours.
    fn fits(&self, state: State, replaces: Option<u64>) -> Checked {
        let write = |(state, number): (&State, &u64)| Some((*state, self.writes.get(number)?));
        let proof = |write: &Write| write.made.iter().map(|(_, call)| call.clone()).collect();
        let replaced = replaces.map(|version| (version, false));
        if replaced.is_some_and(|replaced| replaced >= state) {
            return Err(("got a version that is not above the one before", vec![]));
        }
        match self.states.range(..=state).next_back().and_then(write) {
            Some((before, other)) if before == state => {
                return Err(("has two writes under one version", proof(other)));
            }
            Some((before, other)) if replaced.is_some_and(|replaced| replaced < before) => {
                return Err((OUTDATED_IS_REPLACED, proof(other)));
            }
            Some(_) | None => {}
        }
        match self.states.range(state..).next().and_then(write) {
            Some((_, other)) if other.replaces.is_some_and(|version| (version, false) < state) => {
                Err((OUTDATED_IS_REPLACED, proof(other)))
            }
            Some(_) | None => Ok(()),
        }
    }

    fn conclude(&mut self, judge: &Judge, result: Checked, state: State, call: &Rc<SeenCall>) {
        match result {
            Ok(()) => judge.pass(Guarantee::Keys),
            Err((text, calls)) => {
                judge.fail(Guarantee::Keys, format!("{} {text}", self.name), calls.iter().chain([call]))
            }
        }
        if state > self.floor.0 {
            self.floor = KeyFloor(state, Some(call.clone()));
        }
    }
}

/// If it is wrong: the rest of a sentence about the key, and the other calls that prove it.
type Checked = Result<(), (&'static str, Vec<Rc<SeenCall>>)>;

const REFUSED_IS_READ: &str = " has the value of a write that was reported as not applied";
const OUTDATED_IS_REPLACED: &str = "accepted a write for a version that it no longer had";

/// Rule 1.
fn is_not_before(floor: &KeyFloor, state: State) -> Checked {
    if state >= floor.0 {
        Ok(())
    } else {
        Err(("went back to an earlier state", floor.1.iter().cloned().collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Scene(KeyCheck, Judge, Rc<SeenCall>);

    impl Scene {
        /// A key whose write 1 has the version 10.
        fn new() -> Self {
            let mut scene = Self(KeyCheck::new("key".into()), Judge::new(|_, _| {}), Rc::default());
            scene.write(None, 10);
            scene
        }

        fn write(&mut self, replaces: Option<u64>, version: u64) {
            let number = self.0.begin_write(replaces, false);
            self.0.written(&self.1, number, version, &self.2);
        }

        fn read(&mut self, number: u64, version: u64) {
            self.0.read(&self.1, &self.0.floor(), number.to_string().as_bytes(), version, &self.2);
        }

        fn read_nothing(&mut self) {
            self.0.found_nothing(&self.1, &self.0.floor(), &self.2);
        }

        fn overlap(&mut self, replaces: [Option<u64>; 2], versions: [u64; 2]) {
            let numbers = replaces.map(|replaces| self.0.begin_write(replaces, false));
            numbers
                .into_iter()
                .zip(versions)
                .for_each(|(number, version)| self.0.written(&self.1, number, version, &self.2));
        }
    }

    #[test]
    fn each_rule_finds_its_violation() {
        type Steps = fn(&mut Scene);
        let cases: [(Steps, &str); 12] = [
            (|s| [s.write(None, 20), s.read(1, 10)][0], "went back"),
            (|s| s.write(None, 5), "went back"),
            (|s| [s.write(None, 20), s.write(Some(10), 30)][0], "went back"),
            (|s| s.read(7, 20), "no client has written"),
            (|s| s.read(1, 20), "two versions"),
            (|s| s.overlap([None; 2], [20, 20]), "one version"),
            (|s| s.overlap([Some(10); 2], [20, 30]), "no longer had"),
            (|s| s.overlap([Some(10), None], [30, 20]), "no longer had"),
            (|s| s.read_nothing(), "has lost its value"),
            (|s| [_ = s.0.begin_write(Some(5), true), s.read_nothing()][0], "has lost its value"),
            (|s| s.0.found_version(&s.1, &s.0.floor(), 10, 10, &s.2), "the version that it has"),
            (
                |s| [_ = s.0.begin_write(None, false), s.0.refused(&s.1, 2, &s.2), s.read(2, 20)][0],
                "not applied",
            ),
        ];
        for (number, (steps, expected)) in cases.into_iter().enumerate() {
            let mut scene = Scene::new();
            steps(&mut scene);
            let found = scene.1.violated();
            assert!(matches!(&found[..], [(_, text)] if text.contains(expected)), "case {number}: {found:?}");
        }
    }

    /// Calls of a correct key take effect and end in any order. Some answers are lost, and such a write may
    /// take effect much later.
    #[test]
    fn correct_key_is_never_blamed() {
        for seed in 0..30 {
            let mut random = fastrand::Rng::with_seed(seed);
            let mut scene = Scene::new();
            let Scene(check, judge, call) = &mut scene;
            let mut value = Some(1);
            let mut version = 10;
            let mut known = 10;
            let mut sent = Vec::new();
            let mut applied = Vec::new();
            for _ in 0..12_000 {
                match random.u8(..3) {
                    0 if sent.len() < 8 => {
                        let (replaces, is_delete) =
                            [(None, false), (Some(known), false), (Some(known), true)][random.usize(..3)];
                        let write = random
                            .bool()
                            .then(|| (check.begin_write(replaces, is_delete), replaces, is_delete));
                        sent.push((check.floor(), write));
                    }
                    1 if !sent.is_empty() => {
                        let (floor, write) = sent.swap_remove(random.usize(..sent.len()));
                        let found = value.map(|value| (value, version));
                        let is_done = write.is_some_and(|(_, replaces, _)| {
                            replaces.is_none() || replaces == found.map(|found| found.1)
                        });
                        if let (Some((number, _, is_delete)), true) = (write, is_done) {
                            (value, version) = ((!is_delete).then_some(number), version + 10);
                        }
                        applied.push((floor, write, found, is_done.then_some(version)));
                    }
                    2 if !applied.is_empty() => {
                        let (floor, write, found, made) = applied.swap_remove(random.usize(..applied.len()));
                        known = found.map_or(known, |found| found.1);
                        match (write, found, made) {
                            _ if random.u8(..10) == 0 => {}
                            (Some((number, Some(version), true)), _, Some(_))
                            | (Some((number, ..)), _, Some(version)) => {
                                check.written(judge, number, version, call);
                            }
                            (Some((number, replaces, _)), found, None) => {
                                check.refused(judge, number, call);
                                match found {
                                    Some((_, version)) => {
                                        check.found_version(judge, &floor, replaces.unwrap(), version, call)
                                    }
                                    None => check.found_nothing(judge, &floor, call),
                                }
                            }
                            (None, Some((value, version)), _) => {
                                check.read(judge, &floor, value.to_string().as_bytes(), version, call)
                            }
                            (None, None, _) => check.found_nothing(judge, &floor, call),
                        }
                    }
                    _ => {}
                }
            }
            assert_eq!(judge.violated(), [], "seed {seed}");
            assert!(check.writes.len() == WINDOW && check.states.len() <= WINDOW);
        }
    }
}
