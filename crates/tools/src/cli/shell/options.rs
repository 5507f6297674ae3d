//! The options of `crabcache cli`: those of the other subcommands, and redis-cli's short ones.

use crate::cli::client::{
    ConnectOptions, Endpoint, OptionNames, Url, address_or_default, is_socket_path,
};
use crate::config::without_brackets;
use clap::{ArgAction, Args};
use std::ffi::OsString;
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::FileTypeExt;

const NOT_A_PASSWORD: &str = "-a is the server's address here, not a password as in redis-cli. \
    Pass a password with CRABCACHE_TOKEN or --token-file FILE, a host name with --address \
    HOST:PORT, and a port with -p PORT";

#[derive(Args, Debug)]
#[command(disable_help_flag = true)]
pub(in crate::cli) struct ShellOptions {
    /// Client address of any node, its port on this machine, the path of its Unix socket, or a
    /// redis:// or rediss:// URL [default: CRABCACHE_ADDRESS, or 127.0.0.1:7001].
    #[arg(long, short = 'u', value_name = "HOST:PORT")]
    #[arg(conflicts_with_all = ["host", "port", "socket"])]
    address: Option<String>,
    /// Like --address, but only for IP:PORT, localhost:PORT, a URL or a socket. Never a password.
    #[arg(short = 'a', value_name = "IP:PORT", allow_hyphen_values = true)]
    short_address: Option<String>,
    /// Host of the server [default: 127.0.0.1].
    #[arg(long, short = 'h')]
    host: Option<String>,
    /// Port of the server [default: 7001].
    #[arg(long, short)]
    port: Option<u16>,
    /// Unix socket of the server.
    #[arg(long, short, value_name = "PATH", conflicts_with_all = ["host", "port"])]
    socket: Option<String>,
    /// Database to select [default: the URL's, or the port's].
    #[arg(long, short = 'n', value_name = "NUMBER")]
    db: Option<u64>,
    #[command(flatten)]
    connect: ConnectOptions,
    /// Start with RESP3.
    #[arg(long, short = '3')]
    pub(super) resp3: bool,
    /// Accepted as in redis-cli; redirects are always followed.
    #[arg(short = 'c')]
    _cluster: bool,
    /// Read the command's last argument from standard input.
    #[arg(short = 'x', requires = "command")]
    pub(super) last_from_input: bool,
    /// Print values as they are, also on a terminal.
    #[arg(long, overrides_with = "no_raw")]
    pub(super) raw: bool,
    /// Print types and quoted values, also into a pipe or a file.
    #[arg(long)]
    pub(super) no_raw: bool,
    /// Neither read nor write ~/.crabcache_history.
    #[arg(long)]
    pub(super) no_history: bool,
    /// Print help.
    #[arg(long, action = ArgAction::Help)]
    help: Option<bool>,
    /// The command and its arguments. Without one, commands come from a prompt or standard input.
    #[arg(trailing_var_arg = true)]
    pub(super) command: Vec<OsString>,
}

impl ShellOptions {
    /// The server, and how to log in to it.
    pub(super) fn endpoint(&self) -> Result<Endpoint, String> {
        let address = self.named_address()?;
        let mut url = Url::parse(&address_or_default(address.as_deref()))
            .map_err(|reason| format!("invalid address: {reason}"))?;
        url.port = self.port.or(url.port);
        url.database = self.db.or(url.database);
        Endpoint::new(url, &self.connect, OptionNames::USUAL)
    }

    /// The address that the options name, if they do.
    fn named_address(&self) -> Result<Option<String>, String> {
        let named = match (&self.socket, &self.host) {
            (Some(path), _) if is_socket_path(path) => Some(path.clone()),
            (Some(path), _) => Some(format!("./{path}")),
            (None, Some(host)) if host.contains(':') => {
                let Ok(ip) = without_brackets(host).parse::<std::net::Ipv6Addr>() else {
                    return Err("-h takes only a host: give HOST:PORT or a URL to --address".into());
                };
                Some(format!("[{ip}]"))
            }
            (None, Some(host)) => Some(host.clone()),
            (None, None) => self.port.map(|port| port.to_string()).or(self.address.clone()),
        };
        match &self.short_address {
            None => Ok(named),
            Some(text) if named.is_none() && is_certainly_address(text) => Ok(Some(text.clone())),
            Some(_) => Err(NOT_A_PASSWORD.into()),
        }
    }
}

/// Whether the value of `-a` cannot be meant as a password. Anything else must reach neither an
/// error message nor the resolver, which would send it to a name server.
fn is_certainly_address(text: &str) -> bool {
    text.parse::<SocketAddr>().is_ok()
        || text.strip_prefix("localhost:").is_some_and(|port| port.parse::<u16>().is_ok())
        || text.contains("://")
        || is_socket_path(text) && fs::metadata(text).is_ok_and(|it| it.file_type().is_socket())
}
