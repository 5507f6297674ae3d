//! Translates `bind`, `port`, `protected-mode` and TLS, which together decide who can connect.

use super::translate::{Origin, Seen};
use super::{Directive, Severity};
use crate::config::value::Raw;
use crate::config::{CertificateUsers, Config, ConfigError, Port};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

const LOOPBACK: &str = "127.0.0.1";

/// The addresses of a `bind`: those to listen on, the main one first, and those that are left out.
struct Addresses {
    used: Vec<IpAddr>,
    left_out: Vec<IpAddr>,
}

impl Addresses {
    /// A node does not start if an address is missing or overlaps with a wildcard, so it leaves out
    /// the optional addresses (`-::1`) and those beside a wildcard.
    fn of(bind: &Directive) -> Result<Addresses, ConfigError> {
        let (mut required, mut optional) = (Vec::new(), Vec::new());
        for word in bind.values()? {
            let ip = match word.trim_start_matches('-').to_ascii_lowercase().as_str() {
                "*" => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
                "::*" => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
                "localhost" => IpAddr::V4(Ipv4Addr::LOCALHOST),
                text => text
                    .parse()
                    .map_err(|_| bind.invalid(&format!("has {word:?}, expected an IP address")))?,
            };
            if !required.contains(&ip) && !optional.contains(&ip) {
                if word.starts_with('-') { &mut optional } else { &mut required }.push(ip);
            }
        }
        let used = match required.iter().filter(|ip| ip.is_unspecified()).min() {
            Some(wildcard) => vec![*wildcard],
            None if required.is_empty() => optional.iter().take(1).copied().collect(),
            None => required.clone(),
        };
        let is_covered = |ip: &IpAddr| {
            used.iter().any(|it| it == ip || it.is_unspecified() && it.is_ipv4() == ip.is_ipv4())
        };
        let left_out = required.into_iter().chain(optional).filter(|ip| !is_covered(ip)).collect();
        Ok(Addresses { used, left_out })
    }
}

pub(super) fn bind(config: &mut Config, bind: &Directive) -> Result<(), ConfigError> {
    let Addresses { used, left_out } = Addresses::of(bind)?;
    let Some(main) = used.first() else {
        bind.warn(config, "TCP cannot be turned off, so the node listens on 127.0.0.1");
        return bind.set(config, "server.bind", LOOPBACK);
    };
    if main.is_unspecified() && main.is_ipv6() {
        bind.warn(config, "unlike in Redis, :: may also accept connections over IPv4");
    }
    for ip in left_out {
        let text = format!("{ip} is left out; server.listeners adds further addresses");
        bind.note(config, Severity::Info, &text);
    }
    bind.set(config, "server.bind", &main.to_string())
}

pub(super) fn finish(config: &mut Config, seen: &Seen, origin: Origin) -> Result<(), ConfigError> {
    let tls_port = seen.get("tls-port").filter(|_| config.tls.port != 0);
    if let Some(tls_port) = tls_port.filter(|_| !config.given.has("tls.clients")) {
        if origin == Origin::CommandLine && config.tls.ca.as_os_str().is_empty() {
            return Err(tls_port.invalid(
                "requires client certificates, as in Redis: add --tls-ca-cert-file FILE, or \
                 --tls-auth-clients no",
            ));
        }
        tls_port.set(config, "tls.clients", "required")?;
    }
    if let Some(users) = seen.get("tls-auth-clients-user")
        && config.tls.users != CertificateUsers::Off
    {
        users.warn(config, "a certificate logs in only as a user that has the rule cert:NAME");
    }
    if let Some(port) = seen.get("port").filter(|it| it.value() == Ok("0"))
        && config.server.port == 0
    {
        close_plain_port(config, port, origin)?;
    }
    let Some(bind) = seen.get("bind") else { return Ok(()) };
    let mut used = Addresses::of(bind)?.used;
    // A later setting may have replaced the address.
    if used.first() != Some(&config.server.bind) {
        return Ok(());
    }
    if origin == Origin::File && used.iter().any(|ip| !ip.is_loopback()) {
        protect(config, bind, &mut used)?;
    }
    add_listeners(config, bind, used.get(1..).unwrap_or_default())
}

/// In Redis, port 0 turns plain TCP off. In our settings it means any free port.
fn close_plain_port(
    config: &mut Config,
    port: &Directive,
    origin: Origin,
) -> Result<(), ConfigError> {
    if config.tls.port != 0 {
        let tls_port = config.tls.port.to_string();
        port.set(config, "server.port", &tls_port)?;
        port.set(config, "tls.port", "0")?;
        config.tls.enable_on.push(Port::Main);
        config.given.keys.insert("tls.enable_on");
    } else if config.server.unix_socket.as_os_str().is_empty() {
        return Err(port.invalid(
            "0 turns TCP off, and there is neither tls-port nor unixsocket; for any free port, \
             use --set server.port=0",
        ));
    } else {
        port.set(config, "server.bind", LOOPBACK)?;
        let text = "TCP cannot be turned off: the node also listens on a free port of 127.0.0.1, \
                    which the socket's permissions do not protect; require a password";
        port.warn(config, text);
    }
    if origin == Origin::File {
        port.note(config, Severity::Info, "the HTTP port for metrics and the dashboard is off too");
        port.set(config, "http.port", "0")?;
    } else if config.http.port != 0 && !config.given.has("http.port") {
        port.warn(config, "the HTTP port stays open; --set http.port=0 closes it");
    }
    Ok(())
}

/// Without a password, Redis in protected mode serves only loopback, and a node would not start.
fn protect(
    config: &mut Config,
    bind: &Directive,
    used: &mut Vec<IpAddr>,
) -> Result<(), ConfigError> {
    if !config.users().is_ok_and(|users| users.is_default_open()) {
        return Ok(());
    }
    if !config.server.protected {
        bind.warn(config, "anyone who can reach the node can read and change all data");
        return Ok(());
    }
    let text = "protected mode without a password admits only local clients, so the node listens \
                on loopback; for other clients, set server.requirepass and server.bind";
    bind.warn(config, text);
    used.retain(IpAddr::is_loopback);
    let main = used.first().map_or_else(|| LOOPBACK.to_owned(), IpAddr::to_string);
    bind.set(config, "server.bind", &main)
}

/// Repeats the plain and the TLS port on further addresses.
fn add_listeners(config: &mut Config, bind: &Directive, ips: &[IpAddr]) -> Result<(), ConfigError> {
    if ips.is_empty() || config.server.port == 0 {
        return Ok(());
    }
    let mut listeners: Vec<String> =
        config.server.listeners.iter().map(|l| l.to_string()).collect();
    let ports = config.listeners(false).into_iter().filter(|listener| listener.name.is_empty());
    for port in ports {
        let (suffix, option) = if port.tls { ("-tls", " tls") } else { ("", "") };
        for (number, ip) in (2..).zip(ips) {
            let address = SocketAddr::new(*ip, port.address.port());
            listeners.push(format!("bind{number}{suffix} {address}{option}"));
        }
    }
    bind.set_raw(config, "server.listeners", &Raw::List(listeners))
}
