//! Issues and redeems tickets, which stand in for the credentials that `EventSource` cannot send.

use super::access::{self, Access};
use crate::api::json::{self, List, Object, Ttl, Word};
use crate::api::problem::Problem;
use crate::api::request::Request;
use crate::api::response::{self, Response};
use crate::limits::streams::{TICKET_MS, TICKET_MS_MAX, TICKET_REQUEST_BYTES_MAX};
use crate::messages::streams::{Ticket, Unreachable};
use axum::http::{HeaderValue, StatusCode, header};
use bytes::Bytes;
use crabcache_common::acl::User;
use ring::rand::{SecureRandom, SystemRandom};
use serde::Deserialize;
use serde_json::json;
use std::sync::Arc;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TicketRequest {
    channels: List<Word>,
    #[serde(default, deserialize_with = "json::present")]
    ttl: Option<Ttl>,
}

/// `POST /v1/tickets`.
pub(in crate::api) async fn issue_ticket(request: &mut Request) -> Result<Response, Problem> {
    let Object(TicketRequest { channels, ttl }) =
        json::parse(&request.body(TICKET_REQUEST_BYTES_MAX).await?)?;
    let channels =
        super::distinct_channels(channels.0.into_iter().map(|it| it.0.into()).collect())?;
    let ttl_ms = ttl.map_or(TICKET_MS, |ttl| ttl.0);
    if ttl_ms > TICKET_MS_MAX {
        return Err(Problem::invalid(format!("`ttl` must be at most {}s", TICKET_MS_MAX / 1000)));
    }
    let user = access::try_subscribe(request, &channels).await?;
    Access::new(request.api.shared.clone(), user.id(), &channels)?;
    let (streams, mut secret) = (super::streams(request)?, [0; 16]);
    let filled = SystemRandom::new().fill(&mut secret);
    filled.map_err(|_| Problem::unavailable("the system has no random numbers"))?;
    let ticket =
        Ticket { node: streams.node().unwrap_or_default(), secret: u128::from_le_bytes(secret) };
    if !streams.issue(ticket.secret, user.id(), &channels, ttl_ms) {
        return Err(Problem::unavailable("this node has too many unused tickets"));
    }
    access::check_login(&request.api.shared, &user)?;
    let body = json!({ "ticket": ticket.to_string(), "ttl_ms": ttl_ms });
    let mut response = response::json(StatusCode::CREATED, &body);
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

/// Uses up a ticket for a stream of these channels, and returns its user.
pub(super) async fn redeem(
    request: &mut Request,
    text: &[u8],
    channels: &[Bytes],
) -> Result<Arc<User>, Problem> {
    let refused = |reason: &str| {
        Problem::new(StatusCode::UNAUTHORIZED, "NOAUTH", format!("{reason}: request a new ticket"))
    };
    let ticket = Ticket::parse(text).ok_or_else(|| refused("the ticket is malformed"))?;
    let redeemed = super::streams(request)?.redeem(ticket).await;
    let grant = redeemed
        .map_err(|Unreachable| refused("the node that issued the ticket does not reply"))?
        .ok_or_else(|| refused("the ticket is unknown, used or expired"))?;
    if !channels.iter().all(|name| grant.channels.contains(name)) {
        let detail = "the ticket does not include all channels of the stream";
        return Err(Problem::new(StatusCode::FORBIDDEN, "NOPERM", detail));
    }
    let user = request.api.shared.acl.users().by_name(&grant.user).cloned();
    user.ok_or_else(|| refused("the ticket's user was deleted"))
}
