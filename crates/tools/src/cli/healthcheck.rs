//! `crabcache healthcheck`: asks a node over HTTP or HTTPS whether it is well, so that images
//! without a shell can check themselves. Knows three paths and what a status line is.

use super::client::{Endpoint, Stream, Tls, TlsOptions};
use super::{Settings, WRONG_USE};
use crate::limits;
use clap::Args;
use crabcache_common::config::{Config, Port};
use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

/// Options of `healthcheck`.
#[derive(Args, Clone, Debug)]
pub(super) struct HealthOptions {
    /// Check readiness (the node accepts commands), not only liveness.
    #[arg(long)]
    pub(super) ready: bool,
    /// Check that all replicas on the node have caught up since it started, so that a rolling
    /// restart can continue with the next node.
    #[arg(long, conflicts_with = "ready")]
    pub(super) settled: bool,
    /// For HTTPS: CA certificates (PEM) that verify the node if it has another certificate than
    /// the one in tls.cert, as during a rotation [default: CRABCACHE_CACERT, or the system's].
    #[arg(long, value_name = "FILE")]
    cacert: Option<PathBuf>,
    /// Name for which that certificate must be valid [default: CRABCACHE_SNI, or the address].
    #[arg(long, value_name = "NAME")]
    sni: Option<String>,
    #[command(flatten)]
    pub(super) settings: Settings,
}

/// Asks the node that runs with `config`: prints its answer, ends with 0 if it is well.
pub(super) fn run(config: &Config, options: &HealthOptions) -> ExitCode {
    if config.http.port == 0 {
        eprintln!("crabcache: http.port is 0, so the node has no health endpoint");
        return ExitCode::FAILURE;
    }
    let address = SocketAddr::new(reachable(config.http.bind), config.http.port);
    let path = match (options.ready, options.settled) {
        (true, _) => "/ready",
        (_, true) => "/health/settled",
        _ => "/health",
    };
    let (cacert, sni) = (options.cacert.clone(), options.sni.clone());
    let load =
        || Tls::trusting(&config.tls.cert, &TlsOptions { cacert, sni, ..TlsOptions::default() });
    let tls = match config.tls.is_enabled_on(Port::Http).then(load).transpose() {
        Ok(tls) => tls,
        Err(reason) => {
            eprintln!("crabcache: {reason}");
            return ExitCode::from(WRONG_USE);
        }
    };
    let scheme = if tls.is_some() { "https" } else { "http" };
    match ask(address, tls, path) {
        Ok(answer) => {
            println!("{}", answer.body);
            if answer.status == 200 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
        }
        Err(error) => {
            eprintln!("crabcache: no response from {scheme}://{address}: {error}");
            ExitCode::FAILURE
        }
    }
}

/// The address under which a listener on `bind` can be reached from this machine.
fn reachable(bind: IpAddr) -> IpAddr {
    match bind {
        IpAddr::V4(any) if any.is_unspecified() => IpAddr::V4(Ipv4Addr::LOCALHOST),
        IpAddr::V6(any) if any.is_unspecified() => IpAddr::V6(Ipv6Addr::LOCALHOST),
        address => address,
    }
}

/// An HTTP response.
#[derive(Debug, PartialEq)]
pub(super) struct Answer {
    pub(super) status: u16,
    pub(super) body: String,
}

/// Sends a GET request for `path`.
pub(super) fn ask(address: SocketAddr, tls: Option<Tls>, path: &str) -> std::io::Result<Answer> {
    let timeout = Duration::from_millis(limits::HEALTHCHECK_MS_MAX);
    let mut stream = Stream::connect(&Endpoint::http(address, tls), &[address], timeout)?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes())?;
    stream.flush()?;
    let mut text = Vec::new();
    stream.take(limits::HEALTHCHECK_BYTES_MAX).read_to_end(&mut text)?;
    read(&String::from_utf8_lossy(&text)).ok_or_else(|| {
        std::io::Error::new(std::io::ErrorKind::InvalidData, "invalid HTTP response")
    })
}

fn read(text: &str) -> Option<Answer> {
    let (head, body) = text.split_once("\r\n\r\n")?;
    let mut words = head.strip_prefix("HTTP/1.")?.split_ascii_whitespace();
    let status = words.nth(1)?.parse().ok()?;
    Some(Answer { status, body: body.trim_end().to_owned() })
}

#[cfg(test)]
mod tests {
    use super::{Answer, ask, reachable, read};
    use std::io::{BufRead, BufReader, Write};
    use std::net::{IpAddr, TcpListener};

    #[test]
    fn answers() {
        let well = Answer { status: 200, body: "{}".into() };
        assert_eq!(read("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}"), Some(well));
        let unwell = Answer { status: 503, body: "loading".into() };
        assert_eq!(read("HTTP/1.1 503 Service Unavailable\r\n\r\nloading\n"), Some(unwell));
        assert_eq!(read("-ERR unknown command\r\n"), None);
        assert_eq!(read(""), None);
    }

    #[test]
    fn a_wildcard_is_reached_on_loopback() {
        let at = |text: &str| reachable(text.parse::<IpAddr>().expect("an address")).to_string();
        assert_eq!(at("0.0.0.0"), "127.0.0.1");
        assert_eq!(at("::"), "::1");
        assert_eq!(at("10.1.2.3"), "10.1.2.3");
    }

    #[test]
    fn asks_over_a_socket() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("an address");
        let node = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("a connection");
            let lines = BufReader::new(stream.try_clone().expect("a handle")).lines();
            let head: Vec<String> =
                lines.map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\nwell").expect("sent");
            head
        });
        let answer = ask(address, None, "/ready").expect("an answer");
        assert_eq!(answer, Answer { status: 200, body: "well".into() });
        assert_eq!(node.join().expect("the node ends")[0], "GET /ready HTTP/1.1");
    }
}
