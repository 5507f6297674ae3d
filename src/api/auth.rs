//! Finds the user of a request. Passwords are checked by AUTH on the client's own connection to a
//! worker, so failures are throttled, counted and logged like those of any client.

use super::buffers::Reservation;
use super::link::Link;
use super::problem::Problem;
use super::reply::Commands;
use super::{Api, decode};
use crate::limits::HTTP_WRONG_TOKEN_MS;
use crate::limits::api::JSON_REPLY_BYTES_MAX;
use crate::worker::RemoteClient;
use axum::http::{HeaderValue, StatusCode};
use crabcache_common::acl::{DEFAULT_USER, User, UserId};
use crabcache_protocol::limits::BULK_BYTES_MAX_UNAUTHENTICATED;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

const CREDENTIALS: &str =
    "send Authorization: Bearer with a token, or Basic with a user and its password";

/// An authenticated client, and its connection to a worker.
pub(super) struct Login {
    pub(super) user: Arc<User>,
    /// `None` until a command needs it, which is only possible without credentials.
    pub(super) link: Option<Link>,
    /// The `Authorization` header that was checked; empty if there was none.
    authorization: Zeroizing<Vec<u8>>,
    peer: SocketAddr,
    is_proxied: bool,
    /// The generation of the users against which it was checked.
    generation: u64,
}

pub(super) fn login_required(reason: &str) -> Problem {
    Problem::new(StatusCode::UNAUTHORIZED, "NOAUTH", format!("{reason}: {CREDENTIALS}"))
}

impl Login {
    /// Whether it can serve another request. A proxy sends those of different clients over one
    /// connection, and a password may have been removed since.
    pub(super) fn is_valid_for(
        &self,
        api: &Api,
        client: &RemoteClient,
        authorization: Option<&HeaderValue>,
    ) -> bool {
        let authorization = authorization.map_or(&[][..], HeaderValue::as_bytes);
        bool::from(self.authorization.ct_eq(authorization))
            && (self.peer, self.is_proxied) == (client.peer, client.is_proxied)
            && self.generation == api.shared.acl.generation()
            && self.link.as_ref().is_some_and(Link::is_open)
    }

    /// Authenticates a client: by its `Authorization` header, else by its certificate, else as
    /// `default` if that needs no password.
    pub(super) async fn new(
        api: &Api,
        client: &RemoteClient,
        authorization: Option<&HeaderValue>,
        reservation: &mut Reservation,
    ) -> Result<Login, Problem> {
        let acl = &api.shared.acl;
        let generation = acl.generation();
        let (user, link) = match authorization {
            Some(header) => {
                let (user, link) =
                    authenticate(api, client, header.as_bytes(), reservation).await?;
                (user, Some(link))
            }
            None => {
                let users = acl.users();
                let mut names = client.certificate_names.iter();
                let user = names.find_map(|name| users.by_certificate(name));
                let user = user.or_else(|| users.by_id(UserId::DEFAULT).filter(|it| it.is_open()));
                (user.cloned().ok_or_else(|| login_required("authentication is required"))?, None)
            }
        };
        let authorization = authorization.map(|it| it.as_bytes().to_vec()).unwrap_or_default();
        let (peer, is_proxied) = (client.peer, client.is_proxied);
        Ok(Login { user, link, authorization: authorization.into(), peer, is_proxied, generation })
    }
}

async fn authenticate(
    api: &Api,
    client: &RemoteClient,
    header: &[u8],
    reservation: &mut Reservation,
) -> Result<(Arc<User>, Link), Problem> {
    let credentials =
        decode::credentials(header).filter(|_| header.len() <= BULK_BYTES_MAX_UNAUTHENTICATED);
    let (name, password) = credentials.ok_or_else(|| login_required("invalid Authorization"))?;
    let password = Zeroizing::new(password);
    let name = if name.is_empty() { DEFAULT_USER.as_bytes() } else { &name };
    let mut link = Link::open(api, client).await?;
    let commands = Commands::of(&[b"AUTH", name, &password]);
    let replies = link.call(&commands, JSON_REPLY_BYTES_MAX, reservation).await;
    if let Err(problem) = replies?.next_ok() {
        drop(link);
        tokio::time::sleep(Duration::from_millis(HTTP_WRONG_TOKEN_MS)).await;
        return Err(problem);
    }
    let user = api.shared.acl.users().by_name(name).cloned();
    Ok((user.ok_or_else(|| login_required("the user was deleted"))?, link))
}
