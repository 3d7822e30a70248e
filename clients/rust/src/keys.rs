//! Reads keys, and writes them at most once.

use std::time::Duration;

use bytes::Bytes;
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status};

use super::call::{CALL_TIMEOUT, FINAL_HEADER, REPEAT_HEADER, may_succeed_elsewhere, request};
use super::core::Client;
use super::daemons::{Daemons, KeyStub};
use super::doubt::Doubt;
use crate::proto::v1;
use crate::runtime::{Moment, system};

/// A key knows a request for ten minutes. The other half is for a repeat that is delayed on its way.
const REPEATS_FOR: Duration = Duration::from_secs(300);

/// A request that writes one key, for [`Client::write`].
pub trait KeyRequest: Clone + Send {
    /// The daemon's answer.
    type Response;

    #[doc(hidden)]
    fn request_id_mut(&mut self) -> &mut Option<String>;

    #[doc(hidden)]
    fn send(
        keys: KeyStub,
        request: Request<Self>,
    ) -> impl Future<Output = Result<Response<Self::Response>, Status>> + Send;
}

macro_rules! key_requests {
    ($($method:ident: $request:ident -> $response:ident;)*) => {$(
        impl KeyRequest for v1::$request {
            type Response = v1::$response;

            fn request_id_mut(&mut self) -> &mut Option<String> {
                &mut self.request_id
            }

            async fn send(mut keys: KeyStub, request: Request<Self>) -> Result<Response<v1::$response>, Status> {
                keys.$method(request).await
            }
        }
    )*};
}

key_requests! {
    set: SetRequest -> SetResponse;
    delete: DeleteRequest -> DeleteResponse;
    increment: IncrementRequest -> IncrementResponse;
    touch: TouchRequest -> TouchResponse;
}

impl Client {
    /// Returns the value of a key with its version, or `None` if it has no value.
    ///
    /// # Errors
    /// That of the last daemon.
    pub async fn get(&self, key: &str) -> Result<Option<v1::KeyValue>, Status> {
        self.daemons().get(key).await
    }

    /// Sets the value of a key, without a TTL. Returns its version.
    ///
    /// # Errors
    /// The same as [`Client::write`].
    pub async fn set(&self, key: &str, value: impl Into<Bytes>) -> Result<u64, Status> {
        let content = Some(v1::set_request::Content::Value(value.into()));
        let answer =
            self.write(v1::SetRequest { key: key.to_owned(), content, ..Default::default() }).await?;
        answer
            .key_value
            .map(|set| set.version)
            .ok_or_else(|| Status::internal("the daemon's answer has no version"))
    }

    /// Deletes a key. Returns whether it had a value.
    ///
    /// # Errors
    /// The same as [`Client::write`].
    pub async fn delete(&self, key: &str) -> Result<bool, Status> {
        Ok(self.write(v1::DeleteRequest { key: key.to_owned(), ..Default::default() }).await?.deleted)
    }

    /// Adds to a number, and returns the sum. A key without a value counts as zero.
    ///
    /// # Errors
    /// The same as [`Client::write`].
    pub async fn increment(&self, key: &str, delta: i64) -> Result<i64, Status> {
        let message = v1::IncrementRequest { key: key.to_owned(), delta: Some(delta), ..Default::default() };
        Ok(self.write(message).await?.number)
    }

    /// Sets, deletes, increments or touches a key with all options of the API, such as a TTL, a precondition or a
    /// fence. While daemons fail, it calls each once. After an unknown outcome, it calls each once more.
    ///
    /// A request without a `request_id` gets a numbered one, and is applied at most once. With an id of your own,
    /// the key recognizes a repeat only among its last 128 requests.
    ///
    /// # Errors
    /// If the error has the reason `OUTCOME_UNKNOWN` or `INTERNAL_ERROR`, or no reason, the write may have been
    /// applied. Another call is another write, unless you have set the `request_id`.
    pub async fn write<R: KeyRequest>(&self, message: R) -> Result<R::Response, Status> {
        self.daemons().write(message).await
    }
}

impl Daemons {
    pub(super) async fn get(&mut self, key: &str) -> Result<Option<v1::KeyValue>, Status> {
        let call = |mut client: KeyStub, message| async move { client.get(message).await };
        let message = v1::GetRequest { key: key.to_owned() };
        Ok(self.ask_or_repeat(Self::keys, message, CALL_TIMEOUT, call).await?.key_value)
    }

    /// Does what [`Client::write`] says. After an error, the current daemon is the one that returned it.
    ///
    /// # Errors
    /// The same as [`Client::write`].
    pub async fn write<R: KeyRequest>(&mut self, mut message: R) -> Result<R::Response, Status> {
        if message.request_id_mut().is_some() {
            return self.ask_or_repeat(Self::keys, message, CALL_TIMEOUT, R::send).await;
        }
        let runtime = system::runtime();
        // If this future is dropped, so is the caller: its write may still be under way.
        let mut caller = self.idle_callers().take();
        *message.request_id_mut() = Some(caller.draw(runtime.clock.wall_unix_ms(), &*runtime.entropy));
        let answer = self.send_numbered(message, || runtime.clock.now(), R::send).await;
        self.idle_callers().give_back(caller);
        answer
    }

    async fn send_numbered<M: Clone, A, F>(
        &mut self,
        message: M,
        now: impl Fn() -> Moment,
        send: impl Fn(KeyStub, Request<M>) -> F,
    ) -> Result<A, Status>
    where
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let limit = now() + REPEATS_FOR;
        let mut calls = 0;
        let mut repeats = 0;
        let mut doubt = Doubt::default();
        loop {
            let mut attempt = request(message.clone(), CALL_TIMEOUT);
            if doubt.exists() {
                repeats += 1;
                attempt.metadata_mut().insert(REPEAT_HEADER, MetadataValue::from_static("true"));
            }
            let status = match send(self.keys(), attempt).await {
                Ok(answer) => return Ok(answer.into_inner()),
                Err(status) => self.unless_renewed(status),
            };
            doubt.note(&status);
            calls += 1;
            // After a doubt, each daemon gets a repeat, also the one whose answer was lost.
            let has_calls_left = calls < self.count() || (doubt.exists() && repeats < self.count());
            let is_final = status.metadata().contains_key(FINAL_HEADER) || !may_succeed_elsewhere(&status);
            if is_final || !has_calls_left || now() >= limit {
                return Err(doubt.error_without_retry(status));
            }
            self.advance(&status);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::future::ready;

    use futures::FutureExt as _;
    use tonic::{Code, ConnectError};

    use super::*;
    use crate::doubt::tests::from_daemon;

    /// Each attempt takes this many seconds, and fails with the next error. Returns which attempts had the header,
    /// and the code of the result.
    async fn attempts(daemons: usize, seconds: u64, errors: &[&Status]) -> (Vec<bool>, Code) {
        let mut daemons = Client::new(vec!["unix:///never/called"; daemons]).unwrap().daemons();
        let headers = RefCell::new(Vec::new());
        let now = || Moment::from_start(Duration::from_secs(seconds * headers.borrow().len() as u64));
        let send = |_, request: Request<()>| {
            let error = errors.get(headers.borrow().len());
            headers.borrow_mut().push(request.metadata().contains_key(REPEAT_HEADER));
            ready(error.map_or(Ok(Response::new(())), |&error| Err(error.clone())))
        };
        let code =
            daemons.send_numbered((), now, send).await.map_or_else(|error| error.code(), |()| Code::Ok);
        (headers.into_inner(), code)
    }

    #[tokio::test]
    async fn every_copy_after_a_doubt_is_a_repeat() {
        let refused = &Status::from_error(Box::new(ConnectError("connection refused".into())));
        let no_quorum = &from_daemon(Code::Unavailable, "NO_QUORUM");
        assert_eq!(attempts(2, 0, &[refused, no_quorum]).await, (vec![false; 2], Code::Unavailable));
        for doubt in [&Status::cancelled(""), &from_daemon(Code::Unavailable, "OUTCOME_UNKNOWN")] {
            let found = attempts(2, 0, &[refused, doubt, refused]).await;
            assert_eq!(found, (vec![false, false, true, true], Code::Ok));
            assert_eq!(attempts(1, 0, &[doubt; 2]).await, (vec![false, true], Code::Unknown));
        }
    }

    #[tokio::test]
    async fn repeats_end_at_a_final_answer_or_after_five_minutes() {
        let mut last = from_daemon(Code::Unknown, "OUTCOME_UNKNOWN");
        last.metadata_mut().insert(FINAL_HEADER, MetadataValue::from_static("true"));
        assert_eq!(attempts(9, 0, &[&last]).await, (vec![false], Code::Unknown));
        assert_eq!(attempts(9, 150, &[&Status::cancelled(""); 2]).await, (vec![false, true], Code::Unknown));
    }

    /// Answers with its id, or never.
    #[derive(Clone)]
    struct Echo(Option<String>, bool);

    impl KeyRequest for Echo {
        type Response = String;

        fn request_id_mut(&mut self) -> &mut Option<String> {
            &mut self.0
        }

        async fn send(_: KeyStub, request: Request<Self>) -> Result<Response<String>, Status> {
            match request.into_inner() {
                Self(id, true) => Ok(Response::new(id.unwrap())),
                Self(_, false) => std::future::pending().await,
            }
        }
    }

    #[tokio::test]
    async fn caller_is_used_again_only_after_its_write_has_ended() {
        let client = Client::new(["unix:///never/called"]).unwrap();
        let id = async || client.clone().write(Echo(None, true)).await.unwrap();
        let (first, second) = (id().await, id().await);
        assert!(first < second && first[26..] == second[26..], "{first}, {second}");
        assert!(client.write(Echo(None, false)).now_or_never().is_none());
        assert_ne!(id().await[26..], first[26..]);
        assert_eq!(client.write(Echo(Some("own".into()), true)).await.unwrap(), "own");
    }
}
