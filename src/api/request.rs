//! A request as its handler sees it: parameters, body, user, and a way to execute commands.

use super::auth::{Login, login_required};
use super::buffers::Reservation;
use super::link::Link;
use super::problem::Problem;
use super::render::{Pieces, Source};
use super::reply::{Commands, Replies};
use super::response::{self, JSON, Response};
use super::{Api, decode, headers};
use crate::http::headers::has_local_host;
use crate::limits::SCRIPT_REPLY_BYTES_MAX;
use crate::limits::api::{
    BODY_MS_MAX, GZIP_BYTES_MAX, GZIP_BYTES_MIN, JSON_PIECE_BYTES_MAX, JSON_REPLY_BYTES_MAX,
};
use crate::worker::RemoteClient;
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode, header};
use bytes::Bytes;
use cluster::database::Database;
use crabcache_common::acl::{User, UserId};
use crabcache_engine::limits::with_forecast_margin;
use flate2::{Compression, write::GzEncoder};
use futures_util::stream;
use hyper::body::{Body, Incoming};
use std::convert::Infallible;
use std::future::poll_fn;
use std::io::Write;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

const FOREIGN_HOST: &str = "without a password, the API is not served under a domain name: use \
                            the IP address, or set server.tokens";

/// A request that has been routed, and whose address and origin are allowed.
pub(super) struct Request {
    pub(super) api: Arc<Api>,
    pub(super) head: Parts,
    pub(super) client: RemoteClient,
    /// The decoded parameter in the path, such as the key; empty if the path has none.
    pub(super) parameter: Vec<u8>,
    /// The decoded parameters of the query, all of which the endpoint knows.
    pub(super) query: Vec<(String, Vec<u8>)>,
    /// That of the previous request until [`Request::log_in`] has checked it.
    login: Option<Login>,
    is_logged_in: bool,
    body: Incoming,
    pub(super) reservation: Reservation,
}

impl Request {
    /// `login` is that of the connection's previous request.
    pub(super) fn new(
        api: Arc<Api>,
        request: hyper::Request<Incoming>,
        client: RemoteClient,
        login: Option<Login>,
        reservation: Reservation,
    ) -> Request {
        let (head, body) = request.into_parts();
        let (parameter, query, is_logged_in) = Default::default();
        Request { api, head, client, parameter, query, login, is_logged_in, body, reservation }
    }

    /// The login that the connection's next request may use.
    pub(super) fn into_login(self) -> Option<Login> {
        self.login
    }

    /// Authenticates the client unless that has happened, and returns its user.
    pub(super) async fn log_in(&mut self) -> Result<Arc<User>, Problem> {
        let (api, client) = (&*self.api, &self.client);
        let authorization = self.head.headers.get(header::AUTHORIZATION);
        let is_valid =
            |it: &Login| self.is_logged_in || it.is_valid_for(api, client, authorization);
        let login = match self.login.take().filter(is_valid) {
            Some(login) => login,
            None => Box::pin(Login::new(api, client, authorization, &mut self.reservation)).await?,
        };
        if login.user.is_open() && !self.is_logged_in {
            self.check_without_password(&login.user)?;
        }
        self.is_logged_in = true;
        Ok(self.login.insert(login).user.clone())
    }

    /// Keeps a user without a password from websites that use DNS rebinding, and a protected node
    /// from the clients of a proxy on its machine.
    fn check_without_password(&self, user: &User) -> Result<(), Problem> {
        let headers = &self.head.headers;
        if self.api.is_protected && user.id() == UserId::DEFAULT && headers::is_proxied(headers) {
            return Err(login_required(
                "server.protected requires a password for requests through a proxy, but the user \
                 default has none",
            ));
        }
        if !has_local_host(headers) {
            return Err(Problem::new(StatusCode::MISDIRECTED_REQUEST, "DENIED", FOREIGN_HOST));
        }
        Ok(())
    }

    /// The value of a query parameter that may occur once.
    pub(super) fn query_value(&self, name: &str) -> Result<Option<&[u8]>, Problem> {
        let mut values = self.query.iter().filter(|(known, _)| known == name);
        match (values.next(), values.next()) {
            (first, None) => Ok(first.map(|(_, value)| &value[..])),
            _ => Err(Problem::invalid(format!("the query has more than one `{name}`"))),
        }
    }

    /// The database that `db` names.
    pub(super) fn database(&self) -> Result<u8, Problem> {
        let Some(text) = self.query_value("db")? else { return Ok(0) };
        let number = str::from_utf8(text).ok().and_then(|text| text.parse().ok());
        let number = number.filter(|number| Database::new(*number).is_some());
        number.ok_or_else(|| Problem::invalid("`db` must be a number from 0 to 16"))
    }

    /// Executes commands as the request's user, in the database that `db` names. They must leave
    /// the connection as it was, or [`Request::disconnect`] must follow.
    pub(super) async fn execute(&mut self, commands: &Commands) -> Result<Replies, Problem> {
        self.execute_up_to(commands, JSON_REPLY_BYTES_MAX).await
    }

    /// Like [`Request::execute`], for a transaction or script. The worker has already limited its
    /// replies, which may hold the only copy of what it has removed.
    pub(super) async fn execute_atomic(&mut self, commands: &Commands) -> Result<Replies, Problem> {
        let engine = &self.api.shared.engine;
        let working = engine.max_memory().unwrap_or(0).max(engine.working_bytes());
        let bytes_max =
            (with_forecast_margin(working) as usize).saturating_add(SCRIPT_REPLY_BYTES_MAX);
        self.execute_up_to(commands, bytes_max).await
    }

    /// Like [`Request::execute`], with another limit on the bytes of the replies.
    pub(super) async fn execute_up_to(
        &mut self,
        commands: &Commands,
        bytes_max: usize,
    ) -> Result<Replies, Problem> {
        let database = self.database()?;
        self.log_in().await?;
        // Taken out, so that an error or a cancelled request closes the connection to the worker.
        let mut login = self.login.take().ok_or_else(|| login_required("not logged in"))?;
        let link = match &mut login.link {
            Some(link) => link,
            none => none.insert(Box::pin(Link::open(&self.api, &self.client)).await?),
        };
        if link.database != database {
            // Sent on its own: if it fails, the commands must not run in another database.
            let select = Commands::of(&[b"SELECT", database.to_string().as_bytes()]);
            Box::pin(link.call(&select, bytes_max, &mut self.reservation)).await?.next_ok()?;
            link.database = database;
        }
        let replies = link.call(commands, bytes_max, &mut self.reservation).await?;
        self.login = Some(login);
        Ok(replies)
    }

    /// Closes the connection to the worker, whose state is not known.
    pub(super) fn disconnect(&mut self) {
        self.login = None;
    }

    /// Reads the body. One that announces more than `bytes_max` bytes is refused unread.
    pub(super) async fn body(&mut self, bytes_max: usize) -> Result<Vec<u8>, Problem> {
        let too_large = || {
            let detail = format!("the body exceeds {bytes_max} bytes");
            Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "ERR", detail)
        };
        if self.body.size_hint().lower() > bytes_max as u64 {
            return Err(too_large());
        }
        if self.head.headers.get(header::CONTENT_ENCODING).is_some_and(|it| it != "identity") {
            let detail = "compressed bodies are not supported: omit Content-Encoding";
            return Err(Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "ERR", detail));
        }
        // A part would be taken for the whole value (RFC 9110, 14.5).
        if self.head.headers.contains_key(header::CONTENT_RANGE) {
            return Err(Problem::invalid(
                "partial bodies are not supported: omit Content-Range, or use the command SETRANGE",
            ));
        }
        let read = async {
            let mut bytes = Vec::new();
            while let Some(frame) = poll_fn(|cx| Pin::new(&mut self.body).poll_frame(cx)).await {
                let frame = frame.map_err(|_| Problem::invalid("the body is incomplete"))?;
                let Some(data) = frame.data_ref() else { continue };
                if bytes.len() + data.len() > bytes_max {
                    return Err(too_large());
                }
                self.reserve(data.len()).await?;
                bytes.extend_from_slice(data);
            }
            // The commands will hold a second copy.
            self.reserve(bytes.len()).await?;
            Ok(bytes)
        };
        timeout(Duration::from_millis(BODY_MS_MAX), read).await.unwrap_or_else(|_| {
            Err(Problem::new(StatusCode::REQUEST_TIMEOUT, "ERR", "the body did not arrive in time"))
        })
    }

    /// Reserves memory before any command is executed.
    pub(super) async fn reserve(&mut self, bytes: usize) -> Result<(), Problem> {
        match self.reservation.grow(bytes).await {
            true => Ok(()),
            false => Err(Problem::unavailable("too many large requests are in progress")),
        }
    }

    /// A response with status 200 and JSON of any size. Long JSON is written twice: to find its
    /// length, and then as fast as the client reads it.
    pub(super) async fn respond_json(&mut self, source: impl Source) -> Response {
        let mut rest = Pieces::new(source);
        let first = rest.next().unwrap_or_default();
        let mut len = first.len();
        for piece_bytes in rest.clone().map(|piece| piece.len()) {
            len += piece_bytes;
            tokio::task::yield_now().await;
        }
        if len == first.len() {
            return self.respond_text(JSON, first);
        }
        let pieces = std::iter::once(first).chain(rest);
        if self.compresses(len) {
            return self.respond_text(JSON, pieces.collect::<Vec<_>>().concat().into());
        }
        // The connection asks for the next piece before it has sent all of the previous one.
        let pieces = self.reservation.attach_pieces(pieces, 2 * JSON_PIECE_BYTES_MAX);
        let body = axum::body::Body::from_stream(stream::iter(pieces.map(Ok::<_, Infallible>)));
        let mut response = response::with_body(StatusCode::OK, JSON, body);
        response.headers_mut().insert(header::CONTENT_LENGTH, len.into());
        response.headers_mut().append(header::VARY, HeaderValue::from_static("Accept-Encoding"));
        response
    }

    /// A response with status 200 and a binary body of any size.
    pub(super) fn respond(&mut self, kind: &'static str, body: Bytes) -> Response {
        response::with_body(StatusCode::OK, kind, self.reservation.attach(body))
    }

    /// Whether a text of this length is compressed for the client.
    pub(super) fn compresses(&self, len: usize) -> bool {
        let mut accepted = self.head.headers.get_all(header::ACCEPT_ENCODING).into_iter();
        (GZIP_BYTES_MIN + 1..=GZIP_BYTES_MAX).contains(&len)
            && accepted.any(|list| decode::accepts_gzip(list.as_bytes()))
    }

    /// Like [`Request::respond`] for text, which is compressed if the client accepts that.
    pub(super) fn respond_text(&mut self, kind: &'static str, body: Bytes) -> Response {
        let compressed = self.compresses(body.len()).then(|| gzip(&body)).flatten();
        let is_compressed = compressed.is_some();
        let mut response = self.respond(kind, compressed.unwrap_or(body));
        let headers = response.headers_mut();
        headers.append(header::VARY, HeaderValue::from_static("Accept-Encoding"));
        if is_compressed {
            headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        }
        response
    }
}

fn gzip(text: &[u8]) -> Option<Bytes> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(text).ok()?;
    encoder.finish().ok().map(Bytes::from)
}
