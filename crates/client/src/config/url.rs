//! Parses a URL with several hosts. Errors never quote it, since it may contain a password.

use crate::error::{CacheError, Result};
use percent_encoding::percent_decode_str;
use std::net::Ipv6Addr;

/// The default of the scheme, as in other clients.
const PORT: u16 = 6379;
const SENTINEL_PORT: u16 = 26379;

#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Credentials {
    pub(crate) user: Option<Vec<u8>>,
    pub(crate) password: Option<Vec<u8>>,
}

#[derive(Clone)]
pub(crate) struct Url {
    pub(crate) has_tls: bool,
    pub(crate) credentials: Credentials,
    /// The name of the primary, if the nodes are Sentinels.
    pub(crate) master: Option<String>,
    /// At least one, each as `host:port`.
    pub(crate) nodes: Vec<String>,
    pub(crate) database: u16,
}

impl Url {
    pub(super) fn parse(text: &str) -> Result<Url> {
        let invalid = |part: &str| {
            CacheError::Config(format!(
                "invalid {part} in the URL: expected \
             redis[s]://[user:password@]host[:port][,host[:port]...][/database] or \
             redis[s]+sentinel://[user:password@]host[:port][,host[:port]...]/master[/database]"
            ))
        };
        let (has_tls, has_sentinels, rest) = match text.trim().split_once("://") {
            Some(("redis", rest)) => (false, false, rest),
            Some(("rediss", rest)) => (true, false, rest),
            Some(("redis+sentinel", rest)) => (false, true, rest),
            Some(("rediss+sentinel", rest)) => (true, true, rest),
            _ => return Err(invalid("scheme")),
        };
        let (login, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        if rest.contains(['?', '#']) {
            return Err(invalid("query"));
        }
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        let [user, password] =
            [user, password].map(|it| (!it.is_empty()).then(|| percent_decode_str(it).collect()));
        let (hosts, path) = rest.split_once('/').unwrap_or((rest, ""));
        let (master, path, port) = match path.split_once('/').unwrap_or((path, "")) {
            _ if !has_sentinels => (None, path, PORT),
            ("", _) => return Err(invalid("master name")),
            (name, path) => {
                (Some(percent_decode_str(name).decode_utf8_lossy().into()), path, SENTINEL_PORT)
            }
        };
        let nodes = hosts
            .split(',')
            .map(|node| address(node.trim(), port).map_err(invalid))
            .collect::<Result<_>>()?;
        let database =
            if path.is_empty() { 0 } else { path.parse().map_err(|_| invalid("database"))? };
        Ok(Url { has_tls, credentials: Credentials { user, password }, master, nodes, database })
    }
}

/// The error is the part that is wrong.
fn address(node: &str, default_port: u16) -> Result<String, &'static str> {
    let (host, port) = match node.rsplit_once(':').filter(|_| !node.ends_with(']')) {
        Some((host, port)) => (host, port.parse().ok().filter(|port| *port > 0).ok_or("port")?),
        None => (node, default_port),
    };
    let is_valid = match host.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
        Some(ip) => ip.parse::<Ipv6Addr>().is_ok(),
        None => super::is_name(host),
    };
    if is_valid { Ok(format!("{host}:{port}")) } else { Err("host") }
}

#[cfg(test)]
mod tests {
    use super::Url;

    #[test]
    fn all_parts_are_read() {
        let url = Url::parse(" rediss://app:p%40@/w@a,b:1,[::1]/3\n").unwrap();
        assert_eq!(url.nodes, ["a:6379", "b:1", "[::1]:6379"]);
        let super::Credentials { user, password } = url.credentials;
        assert_eq!([user.unwrap(), password.unwrap()], [&b"app"[..], b"p@@/w"]);
        assert!(url.has_tls && url.database == 3);
        let url = Url::parse("rediss+sentinel://a,b:1/my%2Fmaster/2").unwrap();
        assert_eq!(url.nodes, ["a:26379", "b:1"]);
        assert!(url.has_tls && url.database == 2 && url.master.unwrap() == "my/master");
    }

    #[test]
    fn errors_name_the_part_but_not_the_password() {
        for (text, part) in [
            ("http://:secret@a", "scheme"),
            ("redis://:secret@", "host"),
            ("redis://app:secret", "port"),
            ("redis://a:0", "port"),
            ("redis+sentinel://:secret@a", "master name"),
            ("redis://::1", "host"),
            ("redis://a/secret", "database"),
            ("redis://a?password=secret", "query"),
        ] {
            let error = Url::parse(text).err().unwrap().to_string();
            assert!(
                error.starts_with(&format!("invalid {part} ")) && !error.contains("secret"),
                "{error}"
            );
        }
    }
}
