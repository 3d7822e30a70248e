//! Checks that all daemons belong to one cluster: what one writes, the next one has to find. That needs no right
//! on the cluster, and also tells a cluster from its copy.

use std::time::Duration;

use majorityd_client::Daemons;
use majorityd_client::proto::v1;

use crate::verify::call::{Outcome, Seen};
use crate::verify::caller::{Caller, Question, starting_at};
use crate::verify::judge::Guarantee;
use crate::verify::run::Run;
use crate::verify::space::Space;

const PAUSE: Duration = Duration::from_millis(250);

pub async fn compare(run: &Run, daemons: &Daemons, space: &Space) {
    let mut caller = Caller::new(run, daemons.clone());
    // If a daemon does not answer, real callers move on to the next.
    caller.has_gaps = false;
    // For each daemon, whether it has found a value that another one wrote.
    let mut has_found = vec![false; daemons.count()];
    for number in (0_usize..).take_while(|_| !run.is_ending()) {
        let writer = number % daemons.count();
        let reader = (writer + caller.random.usize(1..daemons.count().max(2))) % daemons.count();
        if pass_on(&mut caller, space, daemons, [writer, reader], number).await.is_some() {
            (has_found[writer], has_found[reader]) = (true, true);
        }
        run.sleep(PAUSE).await;
    }
    if let Some(unseen) = has_found.iter().position(|has_found| !has_found) {
        run.judge.doubt(
            Guarantee::OneCluster,
            format!("{} was never compared", starting_at(daemons, unseen).address()),
        );
    }
}

/// `None` if one of the daemons does not answer.
async fn pass_on(
    caller: &mut Caller<'_>,
    space: &Space,
    daemons: &Daemons,
    [writer, reader]: [usize; 2],
    number: usize,
) -> Option<()> {
    let run = caller.run;
    let get = v1::GetRequest { key: run.name(&format!("daemon/{writer}")) };
    let (outcome, write) =
        at(caller, starting_at(daemons, writer), space.set(get.key.clone(), number.to_string())).await;
    let Outcome::Done(version) = outcome else { return None };
    // An earlier write with an unknown outcome may have come since.
    let has_it = |found: Option<v1::KeyValue>| found.is_some_and(|found| found.version >= version);

    // Behind one address, a new connection may lead to another daemon.
    let other =
        if daemons.count() == 1 { daemons.with_new_connections() } else { starting_at(daemons, reader) };
    let (Outcome::Done(found), read) = at(caller, other, get.clone()).await else { return None };
    if has_it(found) {
        run.judge.pass(Guarantee::OneCluster);
        return Some(());
    }
    let (Outcome::Done(found), again) = at(caller, starting_at(daemons, writer), get.clone()).await else {
        return None;
    };
    if has_it(found) {
        let text = format!("{} has key {:?}, and {} does not", write.daemon, get.key, read.daemon);
        run.judge.fail(Guarantee::OneCluster, text, [&write, &read, &again]);
    } else {
        run.judge.fail(Guarantee::Keys, format!("key {:?} has lost its value", get.key), [&write, &again])
    }
    Some(())
}

/// A call that only this daemon can answer.
async fn at<Q: Question>(caller: &mut Caller<'_>, daemon: Daemons, question: Q) -> Seen<Q::Answer> {
    caller.daemons = daemon;
    caller.paced(question).await
}
