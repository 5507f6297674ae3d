//! Reads who sent a request from its headers, and rejects requests made by other websites. Pure.

use crate::http::headers::{credentials, has_local_host};
use crate::limits::board::LOGIN_SECONDS;
use axum::http::header::{self, AsHeaderName, HeaderMap};
use crabcache_common::vitals::Visitor;
use std::net::SocketAddr;

const COOKIE_NAME: &str = "crabcache_login";

/// The other end of a connection. The listener attaches it to each request.
#[derive(Clone, Copy, Debug)]
pub(in crate::http) struct Peer {
    pub(in crate::http) address: SocketAddr,
    pub(in crate::http) is_tls: bool,
}

fn text(headers: &HeaderMap, name: impl AsHeaderName) -> Option<&str> {
    headers.get(name)?.to_str().ok()
}

pub(super) fn visitor(headers: &HeaderMap, peer: Peer) -> Visitor {
    let proxy_headers = ["forwarded", "x-forwarded-for", "x-real-ip"];
    Visitor {
        peer: peer.address,
        is_proxied: proxy_headers.into_iter().any(|name| headers.contains_key(name)),
        has_local_host: has_local_host(headers),
        cookie: cookie(headers),
        credentials: headers.get(header::AUTHORIZATION).and_then(|it| credentials(it.as_bytes())),
    }
}

/// Whether the request has `Crab-Request: 1`. A browser lets another website send this header only
/// after a preflight request, which the node refuses.
pub(super) fn is_marked(headers: &HeaderMap) -> bool {
    text(headers, "crab-request") == Some("1")
}

/// Whether `Origin` is absent or names this node. SameSite does not tell ports apart, so the cookie
/// alone would admit pages of other services on the same host.
pub(super) fn is_same_origin(headers: &HeaderMap, peer: Peer) -> bool {
    let Some(origin) = headers.get(header::ORIGIN) else { return true };
    let Some((scheme, host)) = origin.to_str().ok().and_then(|it| it.split_once("://")) else {
        return false;
    };
    // A proxy may have terminated TLS.
    (scheme == "https" || scheme == "http" && !peer.is_tls)
        && text(headers, header::HOST).is_some_and(|own| own.eq_ignore_ascii_case(host))
}

/// The `Set-Cookie` header that stores a login, or removes it.
pub(super) fn set_cookie(value: Option<&str>, peer: Peer) -> String {
    let (value, seconds) = value.map_or(("", 0), |value| (value, LOGIN_SECONDS));
    let secure = if peer.is_tls { "; Secure" } else { "" };
    format!("{COOKIE_NAME}={value}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Strict{secure}")
}

fn cookie(headers: &HeaderMap) -> Option<String> {
    // Cookies of other services on this host need not be ASCII.
    let lines = headers.get_all(header::COOKIE).into_iter();
    lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';')).find_map(|pair| {
        let (name, value) = str::from_utf8(pair).ok()?.trim().split_once('=')?;
        (name == COOKIE_NAME).then(|| value.to_owned())
    })
}

#[cfg(test)]
mod tests {
    use super::{Peer, is_same_origin, set_cookie};
    use axum::http::{HeaderMap, header};

    fn peer(is_tls: bool) -> Peer {
        Peer { address: "127.0.0.1:1".parse().unwrap(), is_tls }
    }

    #[test]
    fn the_origin_must_match_host_and_port() {
        let matches = |origin: &str, is_tls| {
            let pairs = [(header::HOST, "crab:9090"), (header::ORIGIN, origin)];
            let headers = pairs.map(|(name, value)| (name, value.parse().unwrap()));
            is_same_origin(&HeaderMap::from_iter(headers), peer(is_tls))
        };
        assert!(matches("http://crab:9090", false) && matches("https://CRAB:9090", false));
        assert!(matches("https://crab:9090", true) && !matches("http://crab:9090", true));
        for other in ["null", "", "http://crab:9091", "http://crab", "ftp://crab:9090"] {
            assert!(!matches(other, false), "{other}");
        }
    }

    #[test]
    fn the_cookie_is_secure_over_tls() {
        let plain = "crabcache_login=x; Path=/; Max-Age=28800; HttpOnly; SameSite=Strict";
        assert_eq!(set_cookie(Some("x"), peer(false)), plain);
        assert_eq!(set_cookie(Some("x"), peer(true)), format!("{plain}; Secure"));
    }
}
