//! Full servers stay within the bound of `docs/reference/sizing.md#full-servers`, whatever clients write.

use harness::process::DaemonProcess;
use harness::redis_server::RedisServer;
use harness::waiting::in_time;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::full::used;

const MAX: u64 = 6 << 20;
const STEPS: u32 = 5_000;
const QUEUES: [&str; 2] = ["jobs", "next"];

struct Clients {
    address: String,
    random: fastrand::Rng,
    /// The items from before the servers were full, and those that acks have put since.
    items: [u64; 2],
}

impl Clients {
    /// `None` if the call has failed.
    async fn post(&self, method: &str, body: Value) -> Option<Value> {
        let mut stream = TcpStream::connect(&self.address).await.unwrap();
        let body = body.to_string();
        let headers =
            format!("content-type: application/json\r\nconnection: close\r\ncontent-length: {}", body.len());
        let request = format!("POST /majority.v1.{method} HTTP/1.1\r\n{headers}\r\n\r\n{body}");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        in_time(method, stream.read_to_string(&mut answer)).await.unwrap();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        assert!(!head.contains(" 400 ") && !head.contains(" 404 "), "{method}: {body}");
        head.contains(" 200 ").then(|| serde_json::from_str(body).unwrap())
    }

    fn text(&mut self, longest: usize) -> String {
        "x".repeat(self.random.usize(1..=longest))
    }

    async fn fill(&mut self) {
        for name in 0..50 {
            self.schedule(name, String::new()).await.unwrap();
        }
        self.post("QueueService/ConfigureQueue", json!({"queue": "jobs", "doneRetention": "3600s"}))
            .await
            .unwrap();
        loop {
            let items: Vec<_> = (0..50).map(|_| json!({"text": self.text(1_500)})).collect();
            self.items[0] += 50;
            if self.post("QueueService/Put", json!({"queue": "jobs", "items": items})).await.is_none() {
                return;
            }
        }
    }

    async fn schedule(&self, name: u32, text: String) -> Option<Value> {
        let schedule =
            json!({"name": name.to_string(), "queue": "next", "every": "86400s", "item": {"text": text}});
        self.post("ScheduleService/PutSchedule", schedule).await
    }

    /// One write under a new name.
    async fn write(&mut self, name: String) {
        let (method, body) = match self.random.u8(..14) {
            0 => ("LockService/Acquire", json!({"name": name, "attributes": {"a": self.text(3_000)}})),
            1 => ("KvService/Set", json!({"key": format!("once/{name}"), "text": self.text(100)})),
            2 => ("KvService/Set", json!({"key": name, "text": self.text(10_000)})),
            3 => ("KvService/Increment", json!({"key": name, "requestId": format!("{name:0>32}")})),
            4 => ("KvService/Delete", json!({"key": name.repeat(100), "requestId": format!("{name:0>32}")})),
            5 => (
                "QueueService/Put",
                json!({"queue": "jobs", "items": [{"text": "x", "group": name.repeat(30)}]}),
            ),
            6 => ("QueueService/ConfigureQueue", json!({"queue": name.repeat(100), "maxAttempts": 3})),
            7 => {
                let name = self.random.u32(..100);
                let text = self.text(60_000);
                return drop(self.schedule(name, text).await);
            }
            _ => return self.work(&name).await,
        };
        self.post(method, body).await;
    }

    /// Leases an item, and ends the lease in some way.
    async fn work(&mut self, name: &str) {
        let queue = QUEUES[usize::from(self.random.u8(..4) == 0)];
        let consumer = self.text(128);
        let reserved = self.post("QueueService/Reserve", json!({"queue": queue, "consumer": consumer})).await;
        let Some(item) = reserved.as_ref().and_then(|answer| answer["items"].get(0)) else { return };
        let mut lease = json!({"id": item["id"], "leaseId": item["leaseId"]});
        let count = self.random.u64(1..=8);
        let mut puts = 0;
        let (method, mut body) = match self.random.u8(..7) {
            0 => ("Ack", json!({"leases": [lease]})),
            1 => ("Extend", json!({"leases": [lease]})),
            2 => ("AckThen", json!({"lease": lease, "resultText": self.text(60_000)})),
            3 => {
                let sets = (0..count)
                    .map(|at| json!({"set": {"key": format!("{name}/{at}"), "text": self.text(500)}}));
                ("AckThen", json!({"lease": lease, "effects": sets.collect::<Vec<_>>()}))
            }
            4 => {
                puts = count;
                let items =
                    (0..count).map(|_| json!({"put": {"queue": "next", "item": {"text": self.text(3_000)}}}));
                ("AckThen", json!({"lease": lease, "effects": items.collect::<Vec<_>>()}))
            }
            _ => {
                (lease["delay"], lease["reason"]) = ("600s".into(), self.text(1_024).into());
                lease["details"] = "x".repeat(2_000).into();
                ("Nack", json!({"items": [lease]}))
            }
        };
        body["queue"] = queue.into();
        if self.post(&format!("QueueService/{method}"), body).await.is_some() {
            self.items[1] += puts;
        }
    }
}

#[tokio::test]
async fn every_kind_of_write_stays_within_the_bound() {
    let seed = std::env::var("PROPTEST_RNG_SEED").map_or(1, |seed| seed.parse().unwrap());
    let servers: Vec<_> =
        (0..3).map(|_| RedisServer::start_with(&["--maxmemory", &MAX.to_string()])).collect();
    let daemon = DaemonProcess::serving(&servers).await;
    let address = daemon.url().trim_start_matches("http://").to_owned();
    let mut clients = Clients { address, random: fastrand::Rng::with_seed(seed), items: [0; 2] };
    clients.fill().await;
    let mut most = 0;
    for step in 0..STEPS {
        clients.write(step.to_string()).await;
        if step % 50 == 0 {
            let [before, by_acks] = clients.items;
            let bound = MAX * 120 / 100 + 300 * before + 600 * by_acks + QUEUES.len() as u64 * (512 << 10);
            most = servers.iter().map(used).fold(most, u64::max);
            assert!(
                most <= bound,
                "seed {seed}, step {step}: a server uses {most} bytes, and the bound is {bound}"
            );
        }
    }
    println!("{} % of maxmemory with {:?} items", 100 * most / MAX, clients.items);
    assert!(most > MAX * 110 / 100, "seed {seed}: the servers have not left their margin");
}
