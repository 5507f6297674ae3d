//! Parses `HOST:PORT`, paths of Unix sockets, and `redis://` and `rediss://` URLs. No error quotes
//! the input, which may contain a password.

use percent_encoding::percent_decode_str;

/// The port of a URL that names none.
const REDIS_PORT: u16 = 6379;
const INVALID: &str = "expected HOST:PORT or redis[s]://[USER:PASSWORD@]HOST[:PORT][/DB]";

/// The parts of an address. It has no `Debug`, so that the password is never printed.
#[derive(Clone, Default)]
pub(in crate::cli) struct Url {
    /// A name or an IP address; IPv6 addresses keep their brackets. Or the path of a Unix socket.
    pub(in crate::cli) host: String,
    /// `None` for a host without scheme and port.
    pub(in crate::cli) port: Option<u16>,
    pub(in crate::cli) is_tls: bool,
    pub(in crate::cli) user: Option<Vec<u8>>,
    pub(in crate::cli) password: Option<Vec<u8>>,
    pub(in crate::cli) database: Option<u64>,
}

impl Url {
    /// Parses an address. A general URL parser would refuse or misread the unescaped `/`, `#` and
    /// `@` of generated passwords.
    pub(in crate::cli) fn parse(text: &str) -> Result<Url, &'static str> {
        let text = with_local_host(text.trim());
        let path = text.strip_prefix("unix://").unwrap_or(&text);
        if is_socket_path(path) {
            if path.contains("?password=") || path.contains("&password=") {
                return Err("the address of a Unix socket takes no parameters");
            }
            return Ok(Url { host: path.to_owned(), ..Url::default() });
        }
        let (rest, default_port, is_tls) = match text.split_once("://") {
            None => (text.as_str(), None, false),
            Some((scheme, rest)) => match scheme.to_ascii_lowercase().as_str() {
                "redis" | "valkey" => (rest, Some(REDIS_PORT), false),
                "rediss" | "valkeys" => (rest, Some(REDIS_PORT), true),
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
            let value = parameter.strip_prefix("db=");
            database = value.ok_or("the only supported URL parameter is db")?;
        }
        let (host, port) = match authority.rsplit_once(':') {
            Some((host, port)) if !authority.ends_with(']') => {
                (host, Some(port.parse().or(Err(INVALID))?))
            }
            // The resolver would take a number for an IPv4 address.
            _ if authority.bytes().all(|byte| byte.is_ascii_digit()) => return Err(INVALID),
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
        let (user, password) = (decode(user), decode(password));
        Ok(Url { host: host.to_owned(), port, is_tls, user, password, database })
    }

    /// Parses the `--address` of a command that selects no database.
    pub(in crate::cli) fn of_option(text: &str) -> Result<Url, String> {
        match Url::parse(text).map_err(|reason| format!("--address: {reason}"))? {
            Url { database: Some(1..), .. } => {
                Err("--address: this command selects no database: remove it from the URL".into())
            }
            url => Ok(url),
        }
    }
}

/// Whether an address is the path of a Unix socket. No host name starts like that.
pub(in crate::cli) fn is_socket_path(address: &str) -> bool {
    ["/", "./", "../"].iter().any(|start| address.starts_with(start))
}

/// Turns a number into the address of that port on this machine.
pub(in crate::cli) fn with_local_host(text: &str) -> String {
    match text.parse::<u16>() {
        Ok(port) => format!("127.0.0.1:{port}"),
        Err(_) => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::Url;

    #[test]
    fn addresses_and_urls_are_parsed() {
        for (text, address, user, password, database) in [
            ("cache:6380", "cache:6380", "", "", None),
            ("6380", "127.0.0.1:6380", "", "", None),
            ("cache", "cache:7001", "", "", None),
            ("[::1]:6380", "[::1]:6380", "", "", None),
            ("redis://[::1]/", "[::1]:6379", "", "", None),
            (" REDIS://:secret@cache/3\n", "cache:6379", "", "secret", Some(3)),
            ("valkey://a%40b:p%3A%2F%25@cache:1?db=2", "cache:1", "a@b", "p:/%", Some(2)),
            ("redis://app:a/b#c@d:e+?@cache:1/0", "cache:1", "app", "a/b#c@d:e+?", Some(0)),
            ("rediss://app@cache:6380", "cache:6380", "app", "", None),
        ] {
            let url = Url::parse(text).unwrap();
            assert_eq!(format!("{}:{}", url.host, url.port.unwrap_or(7001)), address, "{text}");
            assert_eq!((url.database, url.is_tls), (database, text.starts_with("rediss")));
            assert_eq!(url.user.unwrap_or_default(), user.as_bytes(), "{text}");
            assert_eq!(url.password.unwrap_or_default(), password.as_bytes(), "{text}");
        }
    }

    #[test]
    fn invalid_addresses_are_refused() {
        for text in [
            "",
            "http://cache",
            "redis://app:secret",
            "redis://cache/one",
            "redis://cache:99999",
            "redis://cache?ssl=true",
            "redis://cache:1?password=a@b",
            "a:1,b:2",
            "99999",
            "redis://6380",
        ] {
            assert!(Url::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn address_option_takes_a_bare_host_but_no_database() {
        assert_eq!(Url::of_option("7002").unwrap().host, "127.0.0.1");
        assert_eq!(Url::of_option("cache").unwrap().host, "cache");
        let error = Url::of_option("rediss://a:secret@c/1").err().unwrap();
        assert!(error.contains("no database") && !error.contains("secret"), "{error}");
    }
}
