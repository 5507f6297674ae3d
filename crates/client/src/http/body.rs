//! Reads a body into memory within limits, and passes it on intact either way.

use crate::limits::PAGE_BODY_WAIT;
use axum::body::Body;
use bytes::Bytes;
use http_body::{Body as HttpBody, Frame};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};

type Item = Result<Frame<Bytes>, axum::Error>;

/// Returns the content, or an equivalent body if it is too large or slow, fails, or has trailers.
pub(super) async fn buffer(mut body: Body, bytes_max: usize) -> Result<Bytes, Body> {
    if body.size_hint().lower() > bytes_max as u64 {
        return Err(body);
    }
    let mut data = Vec::new();
    let until_obstacle = async {
        loop {
            let item = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await?;
            match item.as_ref().ok().and_then(Frame::data_ref) {
                Some(piece) if data.len() + piece.len() <= bytes_max => {
                    data.extend_from_slice(piece)
                }
                _ => return Some(item),
            }
        }
    };
    let obstacle = match tokio::time::timeout(PAGE_BODY_WAIT, until_obstacle).await {
        Ok(None) => return Ok(data.into()),
        ended => ended.ok().flatten(),
    };
    let start = (!data.is_empty()).then(|| Ok(Frame::data(data.into())));
    Err(Body::new(Resumed { read: start.into_iter().chain(obstacle).collect(), rest: body }))
}

/// A body whose start has been read already.
struct Resumed {
    read: VecDeque<Item>,
    rest: Body,
}

impl HttpBody for Resumed {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Item>> {
        match self.read.pop_front() {
            None => Pin::new(&mut self.rest).poll_frame(context),
            item => Poll::Ready(item),
        }
    }
}
