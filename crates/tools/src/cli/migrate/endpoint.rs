//! The endpoints of source and target, from their URLs, the options and the environment.

use super::{MigrateError, MigrateOptions};
use crate::cli::client::{
    ConnectOptions, Endpoint, OptionNames, TlsOptions, Url, address_or_default,
};
use clap::Args;
use std::path::PathBuf;

const REDIS_PORT: u16 = 6379;

/// [`ConnectOptions`] under the names for the source.
#[derive(Args, Debug)]
pub(super) struct SourceOptions {
    /// User name for the source [default: the URL's, or CRABCACHE_FROM_USER].
    #[arg(long, value_name = "NAME")]
    from_user: Option<String>,
    /// File that contains the source's password [default: the URL's, or CRABCACHE_FROM_PASSWORD].
    #[arg(long, value_name = "FILE")]
    from_password_file: Option<PathBuf>,
    /// Like --tls, for the source [default: CRABCACHE_FROM_TLS].
    #[arg(long)]
    from_tls: bool,
    /// Like --cacert, for the source [default: CRABCACHE_FROM_CACERT, or the system's].
    #[arg(long, value_name = "FILE")]
    from_cacert: Option<PathBuf>,
    /// Like --server-cert, for the source [default: CRABCACHE_FROM_SERVER_CERT].
    #[arg(long, value_name = "FILE", conflicts_with = "from_cacert")]
    from_server_cert: Option<PathBuf>,
    /// Like --cert, for the source [default: CRABCACHE_FROM_CERT].
    #[arg(long, value_name = "FILE")]
    from_cert: Option<PathBuf>,
    /// Like --key, for the source [default: CRABCACHE_FROM_KEY, or the --from-cert file].
    #[arg(long, value_name = "FILE")]
    from_key: Option<PathBuf>,
    /// Like --sni, for the source [default: CRABCACHE_FROM_SNI, or the host].
    #[arg(long, value_name = "NAME")]
    from_sni: Option<String>,
}

impl SourceOptions {
    fn connect_options(&self) -> ConnectOptions {
        let tls = TlsOptions {
            tls: self.from_tls,
            cacert: self.from_cacert.clone(),
            server_cert: self.from_server_cert.clone(),
            cert: self.from_cert.clone(),
            key: self.from_key.clone(),
            sni: self.from_sni.clone(),
        };
        let (user, token_file) = (self.from_user.clone(), self.from_password_file.clone());
        ConnectOptions { user, token_file, tls }
    }
}

/// The source and the target. If they have the same address, the source uses the target's login and
/// TLS options unless it has its own.
pub(super) fn of_both(options: &MigrateOptions) -> Result<(Endpoint, Endpoint), MigrateError> {
    let mut from = of_source(options)?;
    let to = of_address("--to", options.to.as_deref(), &options.target)?;
    if from.address == to.address {
        if from.auth_arguments().is_empty() {
            (from.user, from.password) = (to.user.clone(), to.password.clone());
        }
        if !options.source.connect_options().tls.is_any_given(OptionNames::SOURCE) {
            from.tls = to.tls.clone().or(from.tls);
        }
    }
    Ok((from, to))
}

fn of_source(options: &MigrateOptions) -> Result<Endpoint, MigrateError> {
    let mut url = Url::parse(&options.from).map_err(|reason| usage("--from", reason))?;
    if options.db.zip(url.database).is_some_and(|(option, url)| option != url) {
        return Err(usage("--db", "the URL names another database"));
    }
    url.port = url.port.or(Some(REDIS_PORT));
    url.database = options.db.or(url.database);
    let connect = options.source.connect_options();
    Endpoint::new(url, &connect, OptionNames::SOURCE).map_err(MigrateError::Usage)
}

/// The target that the option `flag` names.
pub(super) fn of_address(
    flag: &str,
    address: Option<&str>,
    options: &ConnectOptions,
) -> Result<Endpoint, MigrateError> {
    let url = Url::parse(&address_or_default(address)).map_err(|reason| usage(flag, reason))?;
    let endpoint = Endpoint::of_any_server(url, options).map_err(MigrateError::Usage)?;
    Ok(endpoint.or_fallback(address.is_some()))
}

fn usage(subject: &str, reason: &str) -> MigrateError {
    MigrateError::Usage(format!("{subject}: {reason}"))
}
