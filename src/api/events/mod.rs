//! The endpoints for channels: publishing, server-sent events and their tickets.

mod access;
mod body;
mod framing;
mod tickets;

pub(super) use tickets::issue_ticket;

use super::problem::Problem;
use super::reply::{Commands, Reply};
use super::request::Request;
use super::response::{self, Response};
use crate::limits::streams::{CHANNELS_MAX, MESSAGE_BYTES_MAX, NAME_BYTES_MAX};
use crate::messages::streams::{Streams, TooManyStreams, Unreachable};
use crate::worker::StreamClient;
use access::Access;
use axum::http::{HeaderValue, StatusCode, header};
use bytes::Bytes;
use framing::Format;
use serde_json::json;
use std::sync::Arc;

/// `POST /v1/channels/{name}`.
pub(super) async fn publish(request: &mut Request) -> Result<Response, Problem> {
    let channel = Bytes::from(std::mem::take(&mut request.parameter));
    check_name(&channel)?;
    let payload = request.body(MESSAGE_BYTES_MAX).await?;
    let streams = streams(request)?;
    let unreachable = |Unreachable| Problem::unavailable("the channel's primary does not reply");
    // PUBLISH refuses and logs the others, who must not make a node store the channel.
    let prepared = match access::may_publish(&*request.log_in().await?, &channel) {
        true => streams.prepare(&channel).await.map_err(unreachable)?,
        false => None,
    };
    let command = Commands::of(&[b"PUBLISH", &channel, &payload]);
    let Reply::Integer(subscribers) = request.execute(&command).await?.next_ok()? else {
        return Err(Problem::uncertain("the reply is not a number"));
    };
    let receivers = subscribers.saturating_add_unsigned(streams.count_of(&channel) as u64);
    let unconfirmed =
        |Unreachable| Problem::uncertain("the channel's primary has not confirmed it");
    let id = match prepared {
        Some(prepared) => {
            Some(streams.claim(&channel, prepared, &payload).await.map_err(unconfirmed)?)
        }
        None => None,
    };
    let body = json!({ "id": id.map(|id| id.to_string()), "receivers": receivers });
    Ok(response::json(StatusCode::ACCEPTED, &body))
}

/// `GET /v1/channels/{name}/events`.
pub(super) async fn stream_one(request: &mut Request) -> Result<Response, Problem> {
    let channel = std::mem::take(&mut request.parameter);
    stream(request, vec![channel.into()], Format::Plain).await
}

/// `GET /v1/events`.
pub(super) async fn stream_many(request: &mut Request) -> Result<Response, Problem> {
    let named = request.query.iter().filter(|(name, _)| name == "channel");
    let channels = named.map(|(_, channel)| Bytes::copy_from_slice(channel)).collect();
    stream(request, channels, Format::Json).await
}

async fn stream(
    request: &mut Request,
    channels: Vec<Bytes>,
    format: Format,
) -> Result<Response, Problem> {
    let channels = distinct_channels(channels)?;
    // A browser reconnects to the same URL, so the header is newer than `last`. Polyfills of
    // `EventSource` add `lastEventId` in its place.
    let header = request.head.headers.get("last-event-id").map(HeaderValue::as_bytes);
    let ids = [header, request.query_value("lastEventId")?, request.query_value("last")?];
    let last = ids.into_iter().flatten().find(|id| !id.is_empty()).map(<[u8]>::to_vec);
    let user = match request.query_value("ticket")?.map(<[u8]>::to_vec) {
        Some(ticket) => tickets::redeem(request, &ticket, &channels).await?,
        None => access::try_subscribe(request, &channels).await?,
    };
    let access = Access::new(request.api.shared.clone(), user.id(), &channels)?;
    let client = StreamClient::open(&request.api.shared, &request.client, user.clone());
    request.disconnect();
    let client = client.map_err(|refusal| Problem::of_reply(&format!("DENIED {refusal}")))?;
    access::check_login(&request.api.shared, &user)?;
    let permit = user.connect().map_err(|error| Problem {
        status: StatusCode::TOO_MANY_REQUESTS,
        ..Problem::of_reply(&error.to_string())
    })?;
    let too_many =
        || Problem::unavailable("this node has too many event streams: use another node");
    let place = request.api.streams.clone().try_acquire_owned().map_err(|_| too_many())?;
    let opened = streams(request)?.open(&channels, last.as_deref()).await;
    let stream = opened.map_err(|TooManyStreams| too_many())?;
    let reservation = request.reservation.in_pool(&request.api.stream_buffers);
    let body = body::new(stream, format, access, client, reservation, (permit, place));
    let mut response = response::with_body(StatusCode::OK, "text/event-stream", body);
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    Ok(response)
}

/// The node's streams, if it can serve them.
fn streams(request: &Request) -> Result<Arc<Streams>, Problem> {
    let streams = &request.api.shared.streams;
    if streams.node().is_none() {
        return Err(Problem::unavailable("this node has not joined its cluster yet"));
    }
    Ok(streams.clone())
}

fn check_name(name: &[u8]) -> Result<(), Problem> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX {
        let detail = format!("a channel name must have 1 to {NAME_BYTES_MAX} bytes");
        return Err(Problem::invalid(detail));
    }
    // Their streams would stay empty without a gap.
    if name.starts_with(b"__keyspace@") || name.starts_with(b"__keyevent@") {
        return Err(Problem::invalid("keyspace notifications need SUBSCRIBE on a RESP connection"));
    }
    Ok(())
}

/// Checks the channels of a stream or ticket, and drops repeated ones.
fn distinct_channels(names: Vec<Bytes>) -> Result<Vec<Bytes>, Problem> {
    if names.is_empty() || names.len() > CHANNELS_MAX {
        return Err(Problem::invalid(format!("name 1 to {CHANNELS_MAX} channels")));
    }
    let mut distinct = Vec::new();
    for name in names {
        check_name(&name)?;
        if !distinct.contains(&name) {
            distinct.push(name);
        }
    }
    Ok(distinct)
}
