//! A client's settings, from code or from the environment.

mod url;

pub(crate) use url::Credentials;

use crate::backend::{Router, Tls, TlsFiles};
use crate::client::Client;
use crate::clock::{as_ms, hours, millis, secs};
use crate::error::{CacheError, Result};
use crate::limits::PING_INTERVAL;
use crate::store::Local;
use std::time::Duration;
use url::Url;

const VARIABLES: &str = "CRABCACHE_CLIENT_";

/// Where caches read their values; see [`ClientBuilder::read_from`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReadFrom {
    /// Only from the primary.
    #[default]
    Primary,
    /// From a replica if it has a fresh value, and otherwise from the primary. Other processes'
    /// writes and removals then show only once they are replicated. Loads, tags, near caches,
    /// commands, and keys that this client has just written always use the primary.
    PreferReplica,
}

/// Checked settings of connections.
#[derive(Clone)]
pub(crate) struct Settings {
    pub(crate) url: Url,
    pub(crate) tls: Option<Tls>,
    pub(crate) connect_timeout: Duration,
    pub(crate) response_timeout: Duration,
    pub(crate) retries: u32,
    pub(crate) read_from: ReadFrom,
    pub(crate) sentinel_credentials: Credentials,
}

/// Configures a [`Client`].
#[derive(Clone)]
#[must_use]
pub struct ClientBuilder {
    url: String,
    password: Option<String>,
    prefix: String,
    tls: TlsFiles,
    connect_timeout: Duration,
    response_timeout: Duration,
    retries: u32,
    read_from: ReadFrom,
    sentinel_credentials: Credentials,
    is_disabled: bool,
}

pub(crate) fn is_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "_-.".contains(c))
}

fn expected(setting: &str, what: &str) -> CacheError {
    CacheError::Config(format!("{setting}: expected {what}"))
}

impl ClientBuilder {
    pub(crate) fn new(url: &str) -> ClientBuilder {
        ClientBuilder {
            url: url.into(),
            password: None,
            prefix: String::new(),
            tls: TlsFiles::default(),
            connect_timeout: secs(1),
            response_timeout: secs(1),
            retries: 2,
            read_from: ReadFrom::Primary,
            sentinel_credentials: Credentials::default(),
            is_disabled: false,
        }
    }

    /// Reads the settings from the environment.
    ///
    /// | variable | value |
    /// |---|---|
    /// | `CRABCACHE_URL` | the URL; required unless the cache is disabled |
    /// | `CRABCACHE_TOKEN` | the password, unless the URL has one |
    /// | `CRABCACHE_CLIENT_PREFIX` | the prefix of all keys |
    /// | `CRABCACHE_CLIENT_CONNECT_TIMEOUT`, `…_RESPONSE_TIMEOUT` | such as `250ms` or `2s` |
    /// | `CRABCACHE_CLIENT_RETRIES` | a number |
    /// | `CRABCACHE_CLIENT_READ_FROM` | `primary` or `prefer_replica` |
    /// | `CRABCACHE_CLIENT_SENTINEL_USER`, `…_SENTINEL_PASSWORD` | the login for Sentinels |
    /// | `CRABCACHE_CLIENT_CA_FILE`, `…_CERT_FILE`, `…_KEY_FILE` | paths of PEM files |
    /// | `CRABCACHE_CLIENT_DISABLED` | `true` for [`Client::disabled`] |
    pub fn from_env() -> Result<ClientBuilder> {
        let text = |it: std::ffi::OsString| it.to_string_lossy().into_owned();
        ClientBuilder::from_variables(
            std::env::vars_os().map(|(name, value)| (text(name), text(value))),
        )
    }

    fn from_variables(variables: impl Iterator<Item = (String, String)>) -> Result<ClientBuilder> {
        let mut builder = ClientBuilder::new("");
        for (name, value) in variables {
            match (&*name, name.strip_prefix(VARIABLES), value.trim()) {
                (_, _, "") => {}
                ("CRABCACHE_URL", _, url) => builder.url = url.into(),
                ("CRABCACHE_TOKEN", _, token) => builder.password = Some(token.into()),
                (_, Some(setting), value) => {
                    builder.set(setting, value).map_err(|what| expected(&name, what))?
                }
                _ => {}
            }
        }
        if builder.url.is_empty() && !builder.is_disabled {
            return Err(expected("CRABCACHE_URL", "a URL such as redis://127.0.0.1:7201"));
        }
        Ok(builder)
    }

    /// The error is what was expected.
    fn set(&mut self, setting: &str, value: &str) -> Result<(), &'static str> {
        let number = |unit| value.strip_suffix(unit)?.parse().ok();
        let duration = number("ms")
            .map(millis)
            .or(number("s").map(secs))
            .ok_or("a duration such as 250ms or 2s");
        let file = || std::fs::read(value).map_err(|_| "the path of a readable file");
        match setting {
            "PREFIX" => self.prefix = value.into(),
            "CONNECT_TIMEOUT" => self.connect_timeout = duration?,
            "RESPONSE_TIMEOUT" => self.response_timeout = duration?,
            "RETRIES" => self.retries = value.parse().map_err(|_| "a number")?,
            "READ_FROM" => {
                self.read_from = match &*value.to_ascii_lowercase() {
                    "primary" => ReadFrom::Primary,
                    "prefer_replica" => ReadFrom::PreferReplica,
                    _ => return Err("primary or prefer_replica"),
                }
            }
            "SENTINEL_USER" => self.sentinel_credentials.user = Some(value.into()),
            "SENTINEL_PASSWORD" => self.sentinel_credentials.password = Some(value.into()),
            "CA_FILE" => self.tls.ca = Some(file()?),
            "CERT_FILE" => self.tls.identity.get_or_insert_default().0 = file()?,
            "KEY_FILE" => self.tls.identity.get_or_insert_default().1 = file()?,
            "DISABLED" => {
                self.is_disabled = match &*value.to_ascii_lowercase() {
                    "true" | "1" => true,
                    "false" | "0" => false,
                    _ => return Err("true or false"),
                }
            }
            _ => {
                return Err("a name that ends in PREFIX, CONNECT_TIMEOUT, RESPONSE_TIMEOUT, \
                RETRIES, READ_FROM, SENTINEL_USER, SENTINEL_PASSWORD, CA_FILE, CERT_FILE, \
                KEY_FILE or DISABLED");
            }
        }
        Ok(())
    }

    /// Puts `prefix:` before the keys of all caches and tags.
    pub fn prefix(self, prefix: impl Into<String>) -> Self {
        Self { prefix: prefix.into(), ..self }
    }

    /// The password or token, unless the URL has one.
    pub fn password(self, password: impl Into<String>) -> Self {
        Self { password: Some(password.into()), ..self }
    }

    /// The user for [`sentinel_password`](Self::sentinel_password). Default: `default`.
    pub fn sentinel_user(mut self, user: impl Into<String>) -> Self {
        self.sentinel_credentials.user = Some(user.into().into_bytes());
        self
    }

    /// The password of the Sentinels. By default, one that requires a login gets that of the URL.
    pub fn sentinel_password(mut self, password: impl Into<String>) -> Self {
        self.sentinel_credentials.password = Some(password.into().into_bytes());
        self
    }

    /// Whether caches may read from replicas. Default: [`ReadFrom::Primary`].
    pub fn read_from(self, read_from: ReadFrom) -> Self {
        Self { read_from, ..self }
    }

    /// The time for connecting and logging in. Default: 1 s.
    pub fn connect_timeout(self, connect_timeout: Duration) -> Self {
        Self { connect_timeout, ..self }
    }

    /// How long a node may stay silent while requests wait. Default: 1 s.
    pub fn response_timeout(self, response_timeout: Duration) -> Self {
        Self { response_timeout, ..self }
    }

    /// How often a request is repeated where that is safe. Default: 2. Beyond a first 100, retries
    /// are limited to a tenth of all requests.
    pub fn retries(self, retries: u32) -> Self {
        Self { retries, ..self }
    }

    /// Trusts these certificates, in PEM format, instead of the system's.
    pub fn ca_pem(mut self, certificates: impl Into<Vec<u8>>) -> Self {
        self.tls.ca = Some(certificates.into());
        self
    }

    /// Presents a client certificate. It and its key are in PEM format.
    pub fn identity_pem(
        mut self,
        certificate: impl Into<Vec<u8>>,
        key: impl Into<Vec<u8>>,
    ) -> Self {
        self.tls.identity = Some((certificate.into(), key.into()));
        self
    }

    /// Creates the client. Fails if a setting is wrong, or if no node accepts a connection.
    pub async fn connect(self) -> Result<Client> {
        let client = self.start()?;
        if let Ok(router) = client.router() {
            router.refresh().await?;
        }
        Ok(client)
    }

    /// Creates the client and connects in the background, so that an application can start while
    /// its cache is down. A wrong password then shows only as an [`Event`](crate::Event).
    pub fn connect_lazy(self) -> Result<Client> {
        self.start()
            .inspect(|client| client.router().iter().for_each(|router| router.refresh_soon()))
    }

    fn start(self) -> Result<Client> {
        if self.is_disabled {
            return Ok(Client::disabled());
        }
        let ClientBuilder { connect_timeout, response_timeout, retries, read_from, .. } = self;
        let mut url = Url::parse(&self.url)?;
        url.credentials.password =
            url.credentials.password.or(self.password.map(String::into_bytes));
        if url.master.is_none() && self.sentinel_credentials != Credentials::default() {
            return Err(expected("URL", "redis+sentinel://, since a Sentinel login is configured"));
        }
        for (name, timeout) in
            [("connect_timeout", connect_timeout), ("response_timeout", response_timeout)]
        {
            if !(millis(1)..=hours(1)).contains(&timeout) {
                return Err(expected(name, "1 ms to 1 hour"));
            }
        }
        if self.prefix.len() > 128
            || !self.prefix.is_empty() && !self.prefix.split(':').all(is_name)
        {
            return Err(expected(
                "prefix",
                "up to 128 letters, digits, `_`, `-`, `.` and inner colons",
            ));
        }
        if !url.has_tls && self.tls != TlsFiles::default() {
            return Err(expected("URL", "rediss://, since certificates are configured"));
        }
        let tls = url.has_tls.then(|| Tls::new(&self.tls)).transpose()?;
        tokio::runtime::Handle::try_current().map_err(|_| expected("client", "a Tokio runtime"))?;
        let (settings, local) = (
            Settings {
                url,
                tls,
                connect_timeout,
                response_timeout,
                retries,
                read_from,
                sentinel_credentials: self.sentinel_credentials,
            },
            Local::new(&self.prefix),
        );
        local.set_detection_ms(as_ms(PING_INTERVAL + response_timeout * 5 / 4));
        Ok(Client::remote(Router::start(settings, local.clone(), true), local))
    }
}

#[cfg(test)]
mod tests {
    use super::{ClientBuilder, Result, millis};

    fn read(variables: &str) -> Result<ClientBuilder> {
        let pairs = variables.split(' ').filter_map(|pair| pair.split_once('='));
        ClientBuilder::from_variables(
            pairs.map(|(name, value)| (format!("CRABCACHE_{name}"), value.into())),
        )
    }

    #[test]
    fn the_environment_is_read_and_checked() {
        let builder =
            read("URL=redis://a TOKEN=t\n CLIENT_RESPONSE_TIMEOUT=250ms OTHER=1").unwrap();
        assert_eq!((builder.password, builder.response_timeout), (Some("t".into()), millis(250)));
        assert!(read("CLIENT_DISABLED=True").unwrap().start().is_ok());
        for (variables, expected) in [
            ("", "CRABCACHE_URL: expected a URL"),
            ("CLIENT_CONNECT_TIMEOUT=5", "CONNECT_TIMEOUT: expected a duration"),
            ("CLIENT_READ_FROM=any", "expected primary or prefer_replica"),
            ("URL=redis://a CLIENT_SENTINEL_PASSWORD=p", "expected redis+sentinel://"),
            ("CLIENT_TIMEOUT=5s", "TIMEOUT: expected a name"),
            ("URL=redis://a CLIENT_RESPONSE_TIMEOUT=0s", "expected 1 ms"),
            ("URL=redis://a CLIENT_PREFIX=a*", "prefix: expected"),
            ("URL=redis://a", "expected a Tokio runtime"),
        ] {
            let error = read(variables).and_then(ClientBuilder::start).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
