//! [`Transcript`]: collects the steps of a scene and its messages, and compares the text with the stored one.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use super::words::{self, BALLOT_MARK};
use crate::tests::directed::cluster::TestCluster;

/// One request of a daemon, with the nodes that have given each answer.
struct Message {
    daemon: char,
    request: String,
    answers: BTreeMap<u8, String>,
}

pub struct Transcript<'a> {
    cluster: &'a TestCluster,
    text: String,
}

impl<'a> Transcript<'a> {
    /// Begins now.
    pub fn of(cluster: &'a TestCluster) -> Self {
        cluster.take_exchanges();
        Self { cluster, text: String::new() }
    }

    /// Writes the messages so far, and then a line of the story.
    pub fn says(&mut self, line: &str) {
        self.write_messages();
        self.text += &format!("# {line}\n");
    }

    fn write_messages(&mut self) {
        let mut messages: Vec<Message> = Vec::new();
        for exchange in self.cluster.take_exchanges() {
            let daemon = words::daemon(exchange.daemon);
            let node = exchange.node + 1;
            for (request, answer) in words::operations(&exchange) {
                let last = messages.iter_mut().rfind(|last| last.daemon == daemon && last.request == request);
                match last.filter(|last| !last.answers.contains_key(&node)) {
                    Some(last) => _ = last.answers.insert(node, answer),
                    None => messages.push(Message { daemon, request, answers: [(node, answer)].into() }),
                }
            }
        }
        for Message { daemon, request, answers } in messages {
            self.text += &format!("{daemon}: {request}\n");
            let mut nodes_of: Vec<(&String, String)> = Vec::new();
            for (node, answer) in &answers {
                match nodes_of.iter_mut().find(|(same, _)| *same == answer) {
                    Some((_, nodes)) => *nodes += &format!(",{node}"),
                    None => nodes_of.push((answer, node.to_string())),
                }
            }
            nodes_of.iter().for_each(|(answer, nodes)| self.text += &format!("    {nodes}: {answer}\n"));
        }
    }

    /// The text, in which each token has become its rank.
    fn finish(mut self) -> String {
        self.write_messages();
        let token = |part: &str| part.parse::<u64>().expect("a token stands between two marks");
        let tokens: BTreeSet<_> = self.text.split(BALLOT_MARK).skip(1).step_by(2).map(token).collect();
        let parts = self.text.split(BALLOT_MARK).zip([false, true].into_iter().cycle());
        let rank = |part| tokens.range(..=token(part)).count().to_string();
        parts.map(|(part, is_token)| if is_token { rank(part) } else { part.to_owned() }).collect()
    }

    /// Compares with the file `name`, and with the block of this name in a page.
    pub fn compare(self, name: &str, page: &str) {
        let text = self.finish();
        let folder = Path::new(env!("CARGO_MANIFEST_DIR"));
        let file = folder.join(format!("tests/transcripts/{name}.txt"));
        let page = folder.join("../..").join(page);
        // The tests share pages.
        static PAGES: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
        let _alone = PAGES.lock();
        let whole = fs::read_to_string(&page).expect("the page exists");
        let fence = format!("```text {name}\n");
        let (before, rest) =
            whole.split_once(&fence).unwrap_or_else(|| panic!("{} lacks {fence}", page.display()));
        let (shown, after) = rest.split_once("```\n").expect("the block ends");
        if std::env::var("TRANSCRIPTS").is_ok_and(|mode| mode == "rewrite") {
            fs::write(file, &text).expect("the folder is writable");
            return fs::write(page, format!("{before}{fence}{text}```\n{after}"))
                .expect("the page is writable");
        }
        let stored = fs::read_to_string(file).unwrap_or_default();
        assert!(
            stored == text && shown == text,
            "{name} has changed. If that is intended, run TRANSCRIPTS=rewrite tests/run transcripts. It is now:\n{text}"
        );
    }
}
