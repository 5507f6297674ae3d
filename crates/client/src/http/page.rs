//! What is stored for a URL, and its format.
//!
//! ```text
//! refused by its headers   00
//! refused by its body      01
//! page                     02 | MessagePack [id, variant, time, status, [[name, value]…]] | body
//! ```

use crate::codec::Codec;
use crate::error::BoxError;
use axum::http::{HeaderMap, HeaderName, StatusCode};
use bytes::Bytes;
use std::sync::Arc;

#[derive(Clone)]
pub(super) enum Stored {
    Page(Arc<Page>),
    /// The last response could not be stored, so requests should not wait for each other.
    Refused(Refusal),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Refusal {
    Headers,
    Body,
}

pub(super) struct Page {
    /// A random part of the keys of the URL's other variants, so that they end with this page.
    pub(super) id: u64,
    /// The hash of the request headers that `Vary` names.
    pub(super) variant: String,
    /// By the server's clock.
    pub(super) stored_ms: u64,
    pub(super) status: StatusCode,
    pub(super) headers: HeaderMap,
    pub(super) body: Bytes,
}

type Head = (u64, String, u64, u16, Vec<(String, Vec<u8>)>);

pub(super) struct PageCodec;

impl Codec<Stored> for PageCodec {
    fn id(&self) -> u8 {
        4
    }

    fn encode(&self, stored: &Stored) -> Result<Vec<u8>, BoxError> {
        let page = match stored {
            Stored::Refused(Refusal::Headers) => return Ok(vec![0]),
            Stored::Refused(Refusal::Body) => return Ok(vec![1]),
            Stored::Page(page) => page,
        };
        let headers =
            page.headers.iter().map(|(name, it)| (name.to_string(), it.as_bytes().into()));
        let head: Head =
            (page.id, page.variant.clone(), page.stored_ms, page.status.into(), headers.collect());
        Ok([&[2][..], &rmp_serde::to_vec(&head)?, &page.body].concat())
    }

    fn decode(&self, bytes: &[u8]) -> Result<Stored, BoxError> {
        let mut rest = match bytes {
            [0] => return Ok(Stored::Refused(Refusal::Headers)),
            [1] => return Ok(Stored::Refused(Refusal::Body)),
            [2, rest @ ..] => rest,
            _ => return Err("unknown format".into()),
        };
        let (id, variant, stored_ms, status, pairs): Head = rmp_serde::from_read(&mut rest)?;
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.try_append(HeaderName::try_from(name)?, value.try_into()?)?;
        }
        let (status, body) = (status.try_into()?, Bytes::copy_from_slice(rest));
        Ok(Stored::Page(Arc::new(Page { id, variant, stored_ms, status, headers, body })))
    }
}

#[cfg(test)]
mod tests {
    use super::{Codec, PageCodec, Stored};

    #[test]
    fn a_page_keeps_its_bytes() {
        let bytes = b"\x02\x95\x07\xa1v\x09\xcc\xc8\x91\x92\xa1a\x91bbody";
        let Ok(Stored::Page(page)) = PageCodec.decode(bytes) else { panic!("not a page") };
        assert!(page.status == 200 && page.headers["a"] == "b" && page.body == "body");
        assert_eq!(PageCodec.encode(&Stored::Page(page)).unwrap(), bytes);
        assert!((0..bytes.len() - 4).all(|len| PageCodec.decode(&bytes[..len]).is_err()));
    }
}
