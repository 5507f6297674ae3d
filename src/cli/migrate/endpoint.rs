//! Where a server is and how to log in: from `HOST:PORT` or a `redis://` URL, the options and the
//! environment. No error quotes the input, which may contain a password.

use super::{MigrateError, MigrateOptions};
use crate::cli::client;
use crate::config::Text;
use percent_encoding::percent_decode_str;
use std::path::Path;

/// What to do about a server that only speaks TLS.
pub(super) const NO_TLS: &str = "TLS is not supported: use a port without TLS, or connect through \
    a local TLS proxy such as stunnel";

const REDIS_PORT: u16 = 6379;
const CRABCACHE_PORT: u16 = 7001;

/// A server's address and credentials. It has no `Debug`, so that the password is never printed.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Endpoint {
    /// `HOST:PORT`.
    pub(super) address: String,
    pub(super) user: Option<Vec<u8>>,
    pub(super) password: Option<Vec<u8>>,
    /// The database that connections select, if any.
    pub(super) database: Option<u64>,
}

impl Endpoint {
    /// The source. Options override the URL, which overrides the environment.
    pub(super) fn of_source(options: &MigrateOptions) -> Result<Endpoint, MigrateError> {
        let url = parse(&options.from, REDIS_PORT).map_err(|reason| usage("--from", reason))?;
        if options.db.zip(url.database).is_some_and(|(option, url)| option != url) {
            return Err(usage("--db", "the URL names another database"));
        }
        let file = options.from_password_file.as_deref();
        let mut endpoint = url.with_password(file, "CRABCACHE_FROM_PASSWORD")?;
        let user = options.from_user.clone().map(String::into_bytes).or(endpoint.user);
        endpoint.user = user.or_else(|| variable("CRABCACHE_FROM_USER"));
        endpoint.database = options.db.or(endpoint.database);
        Ok(endpoint)
    }

    /// The target, with the same precedence.
    pub(super) fn of_target(options: &MigrateOptions) -> Result<Endpoint, MigrateError> {
        let named = client::Target { address: options.to.clone(), token_file: None, json: false };
        let url =
            parse(&named.address(), CRABCACHE_PORT).map_err(|reason| usage("--to", reason))?;
        url.with_password(options.token_file.as_deref(), "CRABCACHE_TOKEN")
    }

    fn with_password(mut self, file: Option<&Path>, name: &str) -> Result<Endpoint, MigrateError> {
        if let Some(path) = file {
            let read = Text::read(path).map_err(|e| usage(&path.display().to_string(), e))?;
            self.password = Some(read.text.trim().into());
        }
        // Like redis-cli, take the only word before the `@` as the password if there is no other.
        self.password = self.password.or_else(|| variable(name)).or_else(|| self.user.take());
        Ok(self)
    }

    /// The host of the address.
    pub(super) fn host(&self) -> &str {
        self.address.rsplit_once(':').map_or(&self.address, |(host, _)| host)
    }
}

fn usage(subject: &str, reason: impl std::fmt::Display) -> MigrateError {
    MigrateError::Usage(format!("{subject}: {reason}"))
}

fn variable(name: &str) -> Option<Vec<u8>> {
    std::env::var(name).ok().map(String::into_bytes)
}

/// Parses an address. A general URL parser would refuse or misread the unescaped `/`, `#` and `@`
/// of generated passwords.
fn parse(text: &str, port_without_scheme: u16) -> Result<Endpoint, &'static str> {
    const INVALID: &str = "expected HOST:PORT or redis://[USER:PASSWORD@]HOST[:PORT][/DB]";
    let (rest, default_port) = match text.trim().split_once("://") {
        None => (text.trim(), port_without_scheme),
        Some((scheme, rest)) => match scheme.to_ascii_lowercase().as_str() {
            "redis" | "valkey" => (rest, REDIS_PORT),
            "rediss" | "valkeys" => return Err(NO_TLS),
            _ => return Err(INVALID),
        },
    };
    let (credentials, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
    let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (authority, mut database) = rest.split_once('/').unwrap_or((rest, ""));
    if credentials.contains("?password=") || credentials.contains("&password=") {
        return Err(INVALID);
    }
    for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
        database = parameter.strip_prefix("db=").ok_or("the only supported URL parameter is db")?;
    }
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) if !authority.ends_with(']') => (host, port.parse().or(Err(INVALID))?),
        _ => (authority, default_port),
    };
    if host.is_empty() || !host.chars().all(|c| c.is_alphanumeric() || ".-_:[]%".contains(c)) {
        return Err(INVALID);
    }
    let decode = |text: &str| (!text.is_empty()).then(|| percent_decode_str(text).collect());
    let database = match database.trim_end_matches('/') {
        "" => None,
        number => Some(number.parse().or(Err("the URL's database is not a number"))?),
    };
    let address = format!("{host}:{port}");
    Ok(Endpoint { address, user: decode(user), password: decode(password), database })
}

#[cfg(test)]
mod tests {
    use super::{NO_TLS, parse};

    #[test]
    fn addresses_and_urls_are_parsed() {
        for (text, address, user, password, database) in [
            ("cache:6380", "cache:6380", "", "", None),
            ("cache", "cache:7001", "", "", None),
            ("[::1]:6380", "[::1]:6380", "", "", None),
            ("redis://[::1]/", "[::1]:6379", "", "", None),
            (" REDIS://:secret@cache/3\n", "cache:6379", "", "secret", Some(3)),
            ("valkey://a%40b:p%3A%2F%25@cache:1?db=2", "cache:1", "a@b", "p:/%", Some(2)),
            ("redis://app:a/b#c@d:e+?@cache:1/0", "cache:1", "app", "a/b#c@d:e+?", Some(0)),
        ] {
            let parsed = parse(text, 7001).unwrap();
            assert_eq!((parsed.address.as_str(), parsed.database), (address, database), "{text}");
            assert_eq!(parsed.user.unwrap_or_default(), user.as_bytes(), "{text}");
            assert_eq!(parsed.password.unwrap_or_default(), password.as_bytes(), "{text}");
        }
    }

    #[test]
    fn invalid_addresses_are_refused() {
        assert_eq!(parse("rediss://cache", 1).err(), Some(NO_TLS));
        for text in [
            "",
            "http://cache",
            "redis://app:secret",
            "redis://cache/one",
            "redis://cache:99999",
            "redis://cache?ssl=true",
            "redis://cache:1?password=a@b",
            "a:1,b:2",
        ] {
            assert!(parse(text, 1).is_err(), "{text}");
        }
    }
}
