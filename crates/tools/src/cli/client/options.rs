//! The options for TLS and login that all commands share, and their environment variables.

use clap::Args;
use std::path::PathBuf;

/// How to use TLS. The names are those of redis-cli.
#[derive(Args, Clone, Debug, Default)]
pub(in crate::cli) struct TlsOptions {
    /// Connect with TLS; implied by a rediss:// URL and by the other TLS options
    /// [default: CRABCACHE_TLS].
    #[arg(long)]
    pub(in crate::cli) tls: bool,
    /// CA certificates (PEM) that verify the server [default: CRABCACHE_CACERT, or the system's].
    #[arg(long, value_name = "FILE")]
    pub(in crate::cli) cacert: Option<PathBuf>,
    /// Trust only the server certificates in this file (PEM), whatever their issuer, names and
    /// dates [default: CRABCACHE_SERVER_CERT].
    #[arg(long, value_name = "FILE", conflicts_with = "cacert")]
    pub(in crate::cli) server_cert: Option<PathBuf>,
    /// Client certificate (PEM) [default: CRABCACHE_CERT].
    #[arg(long, value_name = "FILE")]
    pub(in crate::cli) cert: Option<PathBuf>,
    /// Private key (PEM) of the client certificate [default: CRABCACHE_KEY, or the --cert file].
    #[arg(long, value_name = "FILE")]
    pub(in crate::cli) key: Option<PathBuf>,
    /// Name for which the server's certificate must be valid [default: CRABCACHE_SNI, or the host].
    #[arg(long, value_name = "NAME")]
    pub(in crate::cli) sni: Option<String>,
}

/// How to connect and log in.
#[derive(Args, Clone, Debug, Default)]
pub(in crate::cli) struct ConnectOptions {
    /// User to log in as [default: the URL's, or CRABCACHE_USER].
    #[arg(long, value_name = "NAME")]
    pub(in crate::cli) user: Option<String>,
    /// File that contains the token or the user's password [default: the URL's password, or
    /// CRABCACHE_TOKEN].
    #[arg(long, value_name = "FILE")]
    pub(in crate::cli) token_file: Option<PathBuf>,
    #[command(flatten)]
    pub(in crate::cli) tls: TlsOptions,
}

/// What the options and variables for one server are called.
#[derive(Clone, Copy, Debug)]
pub(in crate::cli) struct OptionNames {
    /// The start of each option, such as `--`.
    pub(super) flag: &'static str,
    /// How to turn TLS on, and how to turn it off.
    pub(super) tls_on: &'static str,
    pub(super) tls_off: &'static str,
    /// Whether there are options for a client certificate.
    pub(super) takes_certificate: bool,
    /// The start of each environment variable.
    pub(super) variable: &'static str,
    pub(super) password_flag: &'static str,
    pub(super) password_variable: &'static str,
    /// Whether the variables for the user and the password apply.
    pub(super) reads_login: bool,
}

impl OptionNames {
    /// For every server except the source of a migration.
    pub(in crate::cli) const USUAL: OptionNames = OptionNames {
        flag: "--",
        tls_on: "use --tls or a rediss:// URL",
        tls_off: "use the server's TLS port, or leave out rediss://, --tls and CRABCACHE_TLS",
        takes_certificate: true,
        variable: "CRABCACHE_",
        password_flag: "--token-file",
        password_variable: "CRABCACHE_TOKEN",
        reads_login: true,
    };

    /// For the source of a migration.
    pub(in crate::cli) const SOURCE: OptionNames = OptionNames {
        flag: "--from-",
        tls_on: "use --from-tls or a rediss:// URL",
        tls_off: "use the server's TLS port, or leave out rediss:// and --from-tls",
        takes_certificate: true,
        variable: "CRABCACHE_FROM_",
        password_flag: "--from-password-file",
        password_variable: "CRABCACHE_FROM_PASSWORD",
        reads_login: true,
    };

    /// For the HTTP port, where the node's settings decide about TLS.
    pub(super) const HTTP: OptionNames = OptionNames {
        tls_on: "pass the node's tls.enable_on with --config or --set",
        tls_off: "remove \"http\" from tls.enable_on",
        takes_certificate: false,
        ..OptionNames::USUAL
    };

    /// For the nodes of a demo, which it reaches in plain text.
    pub(super) const DEMO: OptionNames = OptionNames {
        tls_on: "remove \"main\" from the node's tls.enable_on, since a demo needs a plain port",
        takes_certificate: false,
        ..OptionNames::USUAL
    };

    /// The value of the variable whose name ends in `name`, unless it is empty.
    pub(super) fn read(self, name: &str) -> Option<String> {
        variable(&format!("{}{name}", self.variable)).filter(|value| !value.is_empty())
    }
}

/// The value of an environment variable without the line breaks at its end. A shell keeps the CR of
/// each line when it loads a file with CRLF.
pub(super) fn variable(name: &str) -> Option<String> {
    Some(crabcache_common::config::password_in_variable(&std::env::var(name).ok()?).to_owned())
}

impl TlsOptions {
    /// Whether the options or the environment ask for TLS. Files that only the environment names
    /// do not, so that they can stay exported.
    pub(super) fn is_requested(&self, names: OptionNames) -> Result<bool, String> {
        let files = [&self.cacert, &self.server_cert, &self.cert, &self.key];
        let has_file = files.iter().any(|file| file.is_some());
        if self.tls || has_file || self.sni.is_some() {
            return Ok(true);
        }
        match names.read("TLS").map(|value| value.to_ascii_lowercase()).as_deref() {
            Some("1" | "true" | "yes") => Ok(true),
            Some("0" | "false" | "no") | None => Ok(false),
            Some(_) => Err(format!("{}TLS: expected true or false", names.variable)),
        }
    }

    /// Whether any of them is given, as an option or in the environment.
    pub(in crate::cli) fn is_any_given(&self, names: OptionNames) -> bool {
        self.or_environment(names).is_requested(names) != Ok(false)
    }

    /// These options, with the missing ones taken from the environment.
    pub(super) fn or_environment(&self, names: OptionNames) -> TlsOptions {
        let path = |name| names.read(name).map(PathBuf::from);
        TlsOptions {
            tls: self.tls,
            cacert: self.cacert.clone().or_else(|| path("CACERT")),
            server_cert: self
                .server_cert
                .clone()
                .or_else(|| path("SERVER_CERT").filter(|_| self.cacert.is_none())),
            cert: self.cert.clone().or_else(|| path("CERT")),
            // The environment's key belongs to the environment's certificate.
            key: self.key.clone().or_else(|| path("KEY").filter(|_| self.cert.is_none())),
            sni: self.sni.clone().or_else(|| names.read("SNI")),
        }
    }
}
