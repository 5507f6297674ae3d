//! Where a server is and how to connect and log in to it. Options override the URL, which
//! overrides the environment.

use super::options::{ConnectOptions, OptionNames, variable};
use super::tls::Tls;
use super::url::{Url, is_socket_path};
use crabcache_common::config::text;
use std::fmt;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};

/// The port of a host that is named without scheme and port.
const CRABCACHE_PORT: u16 = 7001;

/// A server's address and credentials.
#[derive(Clone)]
pub(in crate::cli) struct Endpoint {
    /// `HOST:PORT`, or the path of a Unix socket.
    pub(in crate::cli) address: String,
    /// `None`: plain text.
    pub(in crate::cli) tls: Option<Tls>,
    pub(in crate::cli) user: Option<Vec<u8>>,
    pub(in crate::cli) password: Option<Vec<u8>>,
    /// The database that connections select, if any.
    pub(in crate::cli) database: Option<u64>,
    /// The options that error messages name.
    pub(in crate::cli) names: OptionNames,
}

impl Endpoint {
    /// Combines a URL with the options and the environment, and reads the files that they name.
    pub(in crate::cli) fn new(
        url: Url,
        options: &ConnectOptions,
        names: OptionNames,
    ) -> Result<Endpoint, String> {
        let is_tls = options.tls.is_requested(names)? || url.is_tls;
        let tls = is_tls.then(|| Tls::load(&options.tls, names)).transpose()?;
        Ok(Endpoint { tls, ..Endpoint::without_tls(url, options, names)? })
    }

    /// Like [`Endpoint::new`], but in plain text whatever the environment says.
    pub(super) fn without_tls(
        url: Url,
        options: &ConnectOptions,
        names: OptionNames,
    ) -> Result<Endpoint, String> {
        let Url { host, port, mut user, mut password, database, .. } = url;
        if let Some(path) = &options.token_file {
            let read = text::read(path).map_err(|error| format!("{}: {error}", path.display()))?;
            if read.trim().is_empty() {
                let flag = names.password_flag;
                return Err(format!("{flag} {}: the file is empty", path.display()));
            }
            password = Some(read.trim().into());
        }
        let variable = || {
            variable(names.password_variable).filter(|_| names.reads_login).map(String::into_bytes)
        };
        // Like redis-cli, take the only word before the `@` as the password if there is no other.
        let password = password.or_else(variable).or_else(|| user.take());
        let user = options.user.clone().map(String::into_bytes).or(user);
        let user = user
            .or_else(|| names.read("USER").filter(|_| names.reads_login).map(String::into_bytes));
        let address = match is_socket_path(&host) {
            true => host,
            false => format!("{host}:{}", port.unwrap_or(CRABCACHE_PORT)),
        };
        Ok(Endpoint { address, tls: None, user, password, database, names })
    }

    /// The HTTP port of a node.
    pub(in crate::cli) fn http(address: SocketAddr, tls: Option<Tls>) -> Endpoint {
        let (address, names) = (address.to_string(), OptionNames::HTTP);
        Endpoint { address, tls, user: None, password: None, database: None, names }
    }

    /// The address, if it is the path of a Unix socket.
    pub(super) fn socket_path(&self) -> Option<&str> {
        is_socket_path(&self.address).then_some(self.address.as_str())
    }

    /// The host of the address.
    pub(in crate::cli) fn host(&self) -> &str {
        if self.socket_path().is_some() {
            return "localhost";
        }
        self.address.rsplit_once(':').map_or(&self.address, |(host, _)| host)
    }

    /// Looks the host up. A Unix socket has no such addresses.
    pub(in crate::cli) fn resolve(&self) -> io::Result<Vec<SocketAddr>> {
        if self.socket_path().is_some() {
            return Ok(Vec::new());
        }
        Ok(self.address.to_socket_addrs()?.collect())
    }

    /// The arguments of AUTH; none if there is nothing to log in with. A user without a password
    /// gets an empty one, which `nopass` accepts.
    pub(in crate::cli) fn auth_arguments(&self) -> Vec<&[u8]> {
        match (self.user.as_deref(), self.password.as_deref()) {
            (Some(user), password) => vec![user, password.unwrap_or_default()],
            (None, password) => password.into_iter().collect(),
        }
    }
}

/// Leaves out the credentials.
impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Endpoint({})", self.address)
    }
}
