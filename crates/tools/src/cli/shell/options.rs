//! The options of `crabcache cli`: those of the other subcommands, and redis-cli's common ones.

use super::{Input, password};
use crate::cli::client::{
    ConnectOptions, Endpoint, OptionNames, Url, address_or_default, is_socket_path,
};
use clap::{ArgAction, ArgGroup, Args};
use crabcache_common::config::without_brackets;
use std::ffi::OsString;
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::FileTypeExt;
use std::path::PathBuf;
use std::time::Duration;

const NOT_A_PASSWORD: &str = "-a is the server's address here, not a password as in redis-cli. \
    Pass a password with CRABCACHE_TOKEN or --token-file FILE, a host name with --address \
    HOST:PORT, and a port with -p PORT";

/// The options of `--scan` repeat these, since clap waives `requires` after a conflict.
const NOT_WITH_SCAN: [&str; 4] = ["command", "eval", "pipe", "repeat"];

#[derive(Args, Debug)]
#[command(disable_help_flag = true, group = ArgGroup::new("request").multiple(true))]
pub(in crate::cli) struct ShellOptions {
    /// Client address of any node, its port on this machine, the path of its Unix socket, or a
    /// redis:// or rediss:// URL [default: CRABCACHE_ADDRESS, or 127.0.0.1:7001].
    #[arg(long, short = 'u', value_name = "HOST:PORT")]
    #[arg(conflicts_with_all = ["host", "port", "socket"])]
    address: Option<String>,
    /// Like --address, but only for IP:PORT, localhost:PORT, a URL or a socket. Never a password.
    #[arg(short = 'a', value_name = "IP:PORT", allow_hyphen_values = true)]
    short_address: Option<String>,
    /// Host of the server [default: 127.0.0.1]. After sourcing admin.env, the default is its host.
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
    /// Read the password from the terminal, or from the first line of standard input.
    #[arg(long, conflicts_with = "token_file")]
    pub(super) askpass: bool,
    /// Start with RESP3.
    #[arg(long, short = '3')]
    resp3: bool,
    /// Start with RESP2, also with --json.
    #[arg(short = '2', conflicts_with = "resp3")]
    resp2: bool,
    /// Let the node forward every command instead of redirecting it, as a forwarding port does.
    #[arg(long)]
    whole_cluster: bool,
    /// Apply DBSIZE, KEYS, SCAN, RANDOMKEY, FLUSHDB and FLUSHALL only to this node of a cluster.
    #[arg(long, conflicts_with_all = ["whole_cluster", "scan", "pipe"])]
    pub(super) one_node: bool,
    /// List the keys of the whole cluster with SCAN.
    #[arg(long, conflicts_with_all = NOT_WITH_SCAN)]
    pub(super) scan: bool,
    /// With --scan, list only the keys that match this pattern.
    #[arg(long, requires = "scan", allow_hyphen_values = true)]
    #[arg(conflicts_with_all = NOT_WITH_SCAN)]
    pub(super) pattern: Option<OsString>,
    /// With --scan, the COUNT of each SCAN [default: 1000].
    #[arg(long, requires = "scan", value_parser = clap::value_parser!(u32).range(1..))]
    #[arg(conflicts_with_all = NOT_WITH_SCAN)]
    pub(super) count: Option<u32>,
    /// Send the commands of standard input, in RESP or as lines, without waiting for each reply.
    #[arg(long, conflicts_with_all = ["command", "eval", "repeat", "json", "stop_on_error"])]
    pub(super) pipe: bool,
    /// Run the Lua script in this file. The arguments are its keys, a comma, and its other
    /// arguments.
    #[arg(long, value_name = "FILE", group = "request")]
    pub(super) eval: Option<PathBuf>,
    /// Run the command this many times; -1: until it is interrupted.
    #[arg(short = 'r', value_name = "TIMES", requires = "request", allow_negative_numbers = true)]
    pub(super) repeat: Option<i64>,
    /// Wait this long between the commands of -r or --scan.
    #[arg(short = 'i', value_name = "SECONDS", value_parser = seconds)]
    pub(super) interval: Option<Duration>,
    /// Stop at the first error reply. The exit code reports errors also without this.
    #[arg(short = 'e')]
    pub(super) stop_on_error: bool,
    /// Accepted as in redis-cli; redirects are always followed.
    #[arg(short = 'c')]
    _cluster: bool,
    /// Read the command's last argument from standard input.
    #[arg(short = 'x', requires = "request")]
    pub(super) last_from_input: bool,
    /// Print values as they are, also on a terminal.
    #[arg(long, overrides_with = "no_raw")]
    pub(super) raw: bool,
    /// Print types and quoted values, also into a pipe or a file.
    #[arg(long)]
    pub(super) no_raw: bool,
    /// Print each reply as one line of JSON. Starts with RESP3, so that maps become objects.
    #[arg(long, conflicts_with_all = ["raw", "no_raw"])]
    pub(super) json: bool,
    /// Neither read nor write ~/.crabcache_history.
    #[arg(long)]
    pub(super) no_history: bool,
    /// Print help.
    #[arg(long, action = ArgAction::Help)]
    help: Option<bool>,
    /// The command and its arguments. Without one, commands come from a prompt or standard input.
    #[arg(trailing_var_arg = true, group = "request")]
    pub(super) command: Vec<OsString>,
}

impl ShellOptions {
    /// The server, and how to log in to it.
    pub(super) fn endpoint(&self, input: &mut Input) -> Result<Endpoint, String> {
        let address = self.named_address()?;
        let mut url = Url::parse(&address_or_default(address.as_deref()))
            .map_err(|reason| format!("invalid address: {reason}"))?;
        url.port = self.port.or(url.port);
        url.database = self.db.or(url.database);
        if self.askpass {
            url.password = Some(password::ask(input)?);
        }
        Endpoint::new(url, &self.connect, OptionNames::USUAL)
    }

    pub(super) fn is_resp3(&self) -> bool {
        self.resp3 || self.json && !self.resp2
    }

    /// Whether a node of a cluster is to forward commands instead of redirecting them.
    pub(super) fn forwards(&self) -> bool {
        self.whole_cluster || self.scan || self.pipe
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
            (None, None) if self.address.is_none() && is_logged_in_to_cluster() => None,
            (None, None) => self.port.map(|port| port.to_string()).or(self.address.clone()),
        };
        match &self.short_address {
            None => Ok(named),
            Some(text) if named.is_none() && self.port.is_none() && is_certainly_address(text) => {
                Ok(Some(text.clone()))
            }
            Some(_) => Err(NOT_A_PASSWORD.into()),
        }
    }
}

/// Whether the variables are those of an `admin.env`, so that `-p` keeps their host. With only
/// `CRABCACHE_ADDRESS`, scripts rely on `-p` to mean this machine.
fn is_logged_in_to_cluster() -> bool {
    let (address, nodes) = (address_or_default(None), std::env::var("CRABCACHE_NODES"));
    let address = address.rsplit('/').next();
    nodes.is_ok_and(|nodes| nodes.split(',').any(|node| Some(node.trim()) == address))
}

fn seconds(text: &str) -> Result<Duration, &'static str> {
    let duration = text.parse().ok().and_then(|it| Duration::try_from_secs_f64(it).ok());
    duration.ok_or("expected a number of seconds, such as 0.5")
}

/// Whether the value of `-a` cannot be meant as a password. Anything else must reach neither an
/// error message nor the resolver, which would send it to a name server.
fn is_certainly_address(text: &str) -> bool {
    text.parse::<SocketAddr>().is_ok()
        || text.strip_prefix("localhost:").is_some_and(|port| port.parse::<u16>().is_ok())
        || text.contains("://")
        || is_socket_path(text) && fs::metadata(text).is_ok_and(|it| it.file_type().is_socket())
}
