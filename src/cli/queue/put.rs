//! `majorityd queue put`: puts one item, or one per line of stdin.

use std::io::{self, BufRead as _};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use majorityd_command::exit_code::EXIT_FAILURE;
use majorityd_command::failure::{Failed, exit_code, explain};
use majorityd_command::output::{Output, escaped, json_of, one_line, print_line, print_message, printable};

use super::core::{End, ask};
use super::show::duplicate_text;
use crate::cli::input::{parse_pair, read_all};
use crate::client::text::Lines;
use crate::client::{Daemons, QueueStub, to_proto};
use crate::proto::v1;
use crate::proto::v1::new_item::Content;
use crate::types::limits;

/// The most bytes of lines in one call. A daemon accepts more; the rest is for ids and attributes.
const BATCH_BYTES: usize = 2 << 20;

#[derive(Debug, Args)]
pub(super) struct Put {
    /// The queue
    queue: String,
    /// The payload, or - to read it from stdin
    #[arg(required_unless_present_any = ["file", "lines"], conflicts_with_all = ["file", "lines"])]
    payload: Option<String>,
    /// Read the payload from this file
    #[arg(long, value_name = "FILE", conflicts_with = "lines")]
    file: Option<PathBuf>,
    /// Put each line of stdin as an item, empty lines too
    #[arg(long)]
    lines: bool,
    /// Id of the item, an idempotency key: a put with an id that the queue already has, or had recently, is ignored.
    /// It fails if that item was removed without an ack [default: random]
    #[arg(long, conflicts_with = "lines")]
    id: Option<String>,
    /// The other properties of the items.
    #[command(flatten)]
    item: ItemFlags,
}

/// The flags that `queue put` and `schedule put` share.
#[derive(Debug, Args)]
pub(super) struct ItemFlags {
    /// FIFO group: its items are delivered in order, one at a time
    #[arg(long)]
    group: Option<String>,
    /// Items with a lower number are delivered first
    #[arg(long, default_value_t = 0, allow_hyphen_values = true)]
    priority: i32,
    /// Time until the item can be delivered
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    delay: Option<Duration>,
    /// Remove the item if no consumer gets it within this time after it became ready [default:
    /// never]
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    expires_after: Option<Duration>,
    /// Attribute to deliver with the item (repeatable)
    #[arg(long = "attribute", value_name = "KEY=VALUE", value_parser = parse_pair)]
    attributes: Vec<(String, String)>,
}

impl ItemFlags {
    pub(super) fn item(&self, content: Content) -> v1::NewItem {
        v1::NewItem {
            group: self.group.clone(),
            content: Some(content),
            priority: self.priority,
            delay: self.delay.map(to_proto),
            expires_after: self.expires_after.map(to_proto),
            attributes: self.attributes.iter().cloned().collect(),
            ..Default::default()
        }
    }
}

impl Put {
    pub(super) async fn run(self, daemons: &mut Daemons, output: Output) -> Result<End, Failed> {
        if self.lines {
            return self.put_lines(daemons, output).await;
        }
        let has_own_id = self.id.is_some();
        let item = self.item(self.payload()?);
        let results = daemons.put(&self.queue, vec![item]).await?;
        let Some(Ok(put)) = results.first() else {
            return Ok(End::Code(print_failures(daemons, &results, |_| String::new())));
        };
        // With a random id, a duplicate means that an earlier attempt of this command succeeded.
        let duplicate = put.duplicate && has_own_id;
        match output {
            Output::Json => print_message(&v1::put_response::Put { duplicate, ..put.clone() }),
            Output::Text => {
                print_line(&one_line(&put.id));
                if duplicate {
                    let message = v1::GetItemRequest { queue: self.queue.clone(), id: put.id.clone() };
                    let call = |mut client: QueueStub, message| async move { client.get_item(message).await };
                    let item = ask(daemons, message, call).await.ok().and_then(|answer| answer.item);
                    eprintln!(
                        "majorityd: {}",
                        printable(&duplicate_text(&self.queue, &put.id, item.as_ref()))
                    );
                }
            }
        }
        Ok(End::Done)
    }

    fn payload(&self) -> Result<Content, Failed> {
        let read = match (&self.file, self.payload.as_deref()) {
            (Some(file), _) => {
                std::fs::File::open(file).and_then(read_all).map_err(|error| (error, Some(file)))
            }
            (None, Some("-")) => read_all(io::stdin().lock()).map_err(|error| (error, None)),
            (None, text) => return Ok(Content::Text(text.unwrap_or_default().to_owned())),
        };
        read.map(|bytes| Content::Payload(bytes.into())).map_err(|(error, file)| {
            let source = file.map_or("stdin".to_owned(), |file| format!("{file:?}"));
            Failed::Usage(format!("can't read {source}: {error}"))
        })
    }

    fn item(&self, content: Content) -> v1::NewItem {
        v1::NewItem { id: self.id.clone(), ..self.item.item(content) }
    }

    /// Puts lines in batches. A batch ends when reading would block, so that slow input is not
    /// delayed.
    async fn put_lines(&self, daemons: &mut Daemons, output: Output) -> Result<End, Failed> {
        let unreadable = |error| Failed::Usage(format!("can't read stdin: {error}"));
        let is_utf16 =
            matches!(io::stdin().lock().fill_buf().map_err(unreadable)?, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]);
        let mut input = Lines::new(io::stdin(), 1 << 20, limits::VALUE_BYTES_CEILING).map_err(unreadable)?;
        let mut code = None;
        let mut before = 0;
        loop {
            let (batch, ending) = next_batch(&mut input);
            // The lines before a bad one may be garbage, too.
            if let Some((at, problem)) =
                (1..).zip(&batch).find_map(|(at, line)| Some((at, why_no_line(line, is_utf16)?)))
            {
                print_progress(before);
                return Err(Failed::Usage(format!("line {} of stdin {problem}", before + at)));
            }
            let count = batch.len();
            let items = batch.into_iter().map(|line| self.item(Content::Payload(line.into()))).collect();
            let results = match count {
                0 => Vec::new(),
                _ => daemons.put(&self.queue, items).await.inspect_err(|_| print_progress(before))?,
            };
            for put in results.iter().flatten() {
                print_line(&match output {
                    // The ids are random, so a duplicate was put by an earlier attempt of this command.
                    Output::Json => escaped(
                        &json_of(&v1::put_response::Put { duplicate: false, ..put.clone() }).to_string(),
                    ),
                    Output::Text => one_line(&put.id),
                });
            }
            if results.iter().any(Result::is_err) {
                code = Some(print_failures(daemons, &results, |at| format!("line {}: ", before + at + 1)));
                if self.item.group.is_some() {
                    eprintln!(
                        "majorityd: stopped after line {}, to keep the order of the group",
                        before + count
                    );
                    return Ok(code.map_or(End::Done, End::Code));
                }
            }
            before += count;
            match ending {
                Ending::More => {}
                Ending::Last => return Ok(code.map_or(End::Done, End::Code)),
                Ending::Bad(what) => {
                    print_progress(before);
                    return Err(Failed::Usage(what));
                }
            }
        }
    }
}

/// Why these bytes are no line of text. `is_utf16`: they were converted, with U+FFFD for damaged parts.
fn why_no_line(line: &[u8], is_utf16: bool) -> Option<&'static str> {
    if line.starts_with(b"\x1f\x8b\x08") {
        Some("is compressed. Unpack it first: gzip -dc")
    } else if line.contains(&0) {
        Some(
            "has a zero byte, as in UTF-32, or in UTF-16 without a byte order mark. Convert it to UTF-8 with iconv. \
             For a binary payload, use --file",
        )
    } else if is_utf16 && String::from_utf8_lossy(line).contains(char::REPLACEMENT_CHARACTER) {
        Some("is damaged UTF-16. Save it again, as UTF-8")
    } else {
        None
    }
}

/// What follows a batch.
#[derive(Debug, PartialEq, Eq)]
enum Ending {
    More,
    /// The end of the input.
    Last,
    /// An error: the input can't be read, or a line is too long.
    Bad(String),
}

/// Reads at least one line, and all further ones that are buffered and fit.
fn next_batch(input: &mut Lines<'_>) -> (Vec<Vec<u8>>, Ending) {
    let mut batch: Vec<Vec<u8>> = Vec::new();
    let mut bytes = 0;
    loop {
        let line = match input.next_line() {
            Ok(Some(line)) => line,
            Ok(None) => return (batch, Ending::Last),
            Err(error) => {
                let number = input.number() + 1;
                return (batch, Ending::Bad(format!("can't read line {number} of stdin: {error}")));
            }
        };
        bytes += line.len();
        batch.push(line);
        if bytes >= BATCH_BYTES || batch.len() >= limits::BATCH_ITEMS_MAX || !input.has_buffered_line() {
            return (batch, Ending::More);
        }
    }
}

fn print_progress(count: usize) {
    eprintln!("majorityd: the first {count} lines were processed");
}

/// Prints the errors of items that were not put. Returns the exit code for the first one.
fn print_failures(
    daemons: &Daemons,
    results: &[Result<v1::put_response::Put, tonic::Status>],
    which: impl Fn(usize) -> String,
) -> u8 {
    let mut code = None;
    for (at, result) in results.iter().enumerate() {
        if let Err(status) = result {
            eprintln!("majorityd: {}{}", which(at), explain(status, daemons.address()));
            code.get_or_insert(exit_code(status));
        }
    }
    code.unwrap_or(EXIT_FAILURE)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batches(text: &[u8], capacity: usize) -> Vec<Vec<Vec<u8>>> {
        let mut input = Lines::new(text, capacity, 100).unwrap();
        let mut batches = Vec::new();
        loop {
            let (batch, ending) = next_batch(&mut input);
            batches.push(batch);
            match ending {
                Ending::More => {}
                Ending::Last => return batches,
                Ending::Bad(what) => panic!("{what}"),
            }
        }
    }

    #[test]
    fn batches_contain_the_buffered_lines() {
        let whole = |capacity| batches(b"a\n\nb\xff\r\nlast", capacity).concat();
        let lines: [&[u8]; 4] = [b"a", b"", b"b\xff", b"last"];
        for capacity in [1, 2, 3, 100] {
            assert_eq!(whole(capacity), lines, "{capacity}");
        }
        assert_eq!(batches(b"a\nb\n", 100), [vec![b"a".to_vec(), b"b".to_vec()], vec![]]);
        assert_eq!(batches(b"a\nb\n", 2)[0], [b"a"]);
        assert_eq!(
            batches(&b"a\n".repeat(2_500), 8_000).iter().map(Vec::len).collect::<Vec<_>>(),
            [1_000, 1_000, 500, 0]
        );
    }

    #[test]
    fn endless_line_is_an_error() {
        let mut input = Lines::new(io::repeat(b'x'), 1 << 16, 1 << 20).unwrap();
        let (batch, ending) = next_batch(&mut input);
        assert!(batch.is_empty());
        assert_eq!(
            ending,
            Ending::Bad("can't read line 1 of stdin: it has more than 1048576 bytes".to_owned())
        );
    }
}
