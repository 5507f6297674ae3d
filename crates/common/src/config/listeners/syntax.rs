//! Reads and shows the settings that describe listeners.

use super::{Advertised, Listener, Routing, Service};
use crate::config::cluster::{host_and_port, without_brackets};
use crate::config::sentinel::pinned_database;
use crate::config::value::{Expected, Kind, Raw, Setting, Words};
use crate::limits;
use std::fmt;
use std::net::IpAddr;
use std::path::Path;

/// Precedes the path of a Unix socket in `server.listeners`. An absolute path does not need it.
const UNIX_PREFIX: &str = "unix:";

/// Value type: `HOST`, `HOST:PORT` or nothing.
pub(in crate::config) struct Endpoint;
/// Value type: a list of listeners.
pub(in crate::config) struct Listeners;
/// Value type: the permission bits of a file, in octal.
pub(in crate::config) struct FileMode;

const ENDPOINT: &str = "a host, or host:port, such as \"cache1.example\" or \"127.0.0.1:7001\"";
const FILE_MODE: &str = "a string with octal permissions up to \"777\", such as \"770\"";
const LISTENER: &str = "strings such as \"outer 0.0.0.0:17001 advertise localhost:17001\": a name, \
    an address and port or the path of a Unix socket, and options";
const PLACE: &str = "an IP address and port, or the path of a Unix socket, after its name";
const OPTIONS: &str =
    "advertise HOST:PORT, forward, database N, sentinel, memcached, local, replicated, tls, proxy";

/// Whether the text can be announced as a host name or address.
fn is_host(text: &str) -> bool {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-._:".contains(c);
    !text.is_empty() && text.len() <= limits::HOST_BYTES_MAX && text.chars().all(plain)
}

impl Advertised {
    pub(super) fn parse(text: &str) -> Option<Advertised> {
        let bare = |host: &str, port| {
            let host = without_brackets(host);
            is_host(host).then(|| Advertised { host: host.into(), port })
        };
        // An IPv6 address contains colons itself.
        let alone = without_brackets(text);
        if text.is_empty() || alone.parse::<IpAddr>().is_ok() {
            return Some(Advertised { host: alone.into(), port: None });
        }
        match text.rsplit_once(':') {
            Some((host, port)) => bare(host, Some(port.parse().ok().filter(|port| *port > 0)?)),
            None => bare(text, None),
        }
    }
}

impl fmt::Display for Advertised {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.port {
            Some(port) => f.write_str(&host_and_port(&self.host, port)),
            None => f.write_str(&self.host),
        }
    }
}

impl Listener {
    /// On failure, returns what was expected.
    pub(super) fn parse(text: &str) -> Result<Listener, Expected> {
        let mut words = text.split_ascii_whitespace();
        let plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
        let is_name =
            |name: &&str| name.len() <= limits::LISTENER_NAME_BYTES_MAX && name.chars().all(plain);
        let (name, place) = words.next().filter(is_name).zip(words.next()).ok_or(LISTENER)?;
        let expected = |what: &str| format!("that listener \"{name}\" has {what}");
        let path = place.strip_prefix(UNIX_PREFIX).or(place.starts_with('/').then_some(place));
        let setting = "server.listeners";
        let listener = match path {
            Some(path) if path.contains(char::is_control) => None,
            Some(path) => Listener::on_path(name, Path::new(path), setting),
            None => place.parse().ok().map(|address| Listener::plain(name, address, setting)),
        };
        let mut listener = listener.ok_or_else(|| expected(PLACE))?;
        while let Some(word) = words.next() {
            listener.add_option(word, &mut words).map_err(|what| expected(&what))?;
        }
        listener.forward |= listener.service != Service::Cluster || listener.memcached;
        listener.conflict().map_or(Ok(listener), |what| Err(expected(what)))
    }

    /// Applies an option, which may take the next word. On failure, returns what was expected.
    fn add_option<'w>(
        &mut self,
        option: &str,
        words: &mut impl Iterator<Item = &'w str>,
    ) -> Result<(), Expected> {
        match option {
            "sentinel" | "advertise" | "tls" | "proxy" if self.path.is_some() => {
                return Err(format!("a TCP address if it has the option {option}"));
            }
            "database" | "sentinel" if self.service != Service::Cluster => {
                return Err("only one of the options database and sentinel".into());
            }
            "database" => {
                let database = words.next().and_then(pinned_database);
                self.service =
                    Service::Standalone(database.ok_or("a number from 1 to 16 after database")?);
            }
            "sentinel" => self.service = Service::Sentinel,
            "advertise" => {
                let address = words.next().and_then(Advertised::parse);
                self.advertise = address.ok_or("a host, or host:port, after advertise")?;
            }
            "forward" => self.forward = true,
            "memcached" => self.memcached = true,
            "local" => self.local = true,
            "replicated" => self.replicated = true,
            "tls" => self.tls = true,
            "proxy" => self.proxy = true,
            _ => return Err(format!("no option {option:?}; the options are {OPTIONS}")),
        }
        Ok(())
    }

    /// What to write instead, if two options conflict.
    fn conflict(&self) -> Option<&'static str> {
        if self.service == Service::Sentinel && (self.local || self.replicated || self.memcached) {
            Some("sentinel without local, replicated and memcached, as a Sentinel serves no data")
        } else if !self.replicated {
            None
        } else if self.local {
            Some("either local or replicated, not both")
        } else if self.path.is_some() {
            Some("a TCP address with replicated, as a Unix socket cannot be announced")
        } else if self.memcached {
            Some("replicated without memcached, whose protocol has no replicas")
        } else if self.forward && self.service == Service::Cluster {
            Some("replicated without forward (use local to read replicas on a forwarding port)")
        } else {
            None
        }
    }
}

impl fmt::Display for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.path {
            Some(path) if path.is_absolute() => write!(f, "{} {}", self.name, path.display()),
            Some(path) => write!(f, "{} {UNIX_PREFIX}{}", self.name, path.display()),
            None => write!(f, "{} {}", self.name, self.address),
        }?;
        if self.advertise != Advertised::default() {
            write!(f, " advertise {}", self.advertise)?;
        }
        match self.service {
            Service::Cluster if self.forward && !self.memcached => f.write_str(" forward"),
            Service::Cluster => Ok(()),
            Service::Standalone(database) => write!(f, " database {database}"),
            Service::Sentinel => f.write_str(" sentinel"),
        }?;
        f.write_str(if self.memcached { " memcached" } else { "" })?;
        f.write_str(if self.local { " local" } else { "" })?;
        f.write_str(if self.replicated { " replicated" } else { "" })?;
        f.write_str(if self.tls { " tls" } else { "" })?;
        f.write_str(if self.proxy { " proxy" } else { "" })
    }
}

impl Kind<Advertised> for Endpoint {
    type Bound = ();

    fn read(raw: &Raw, (): ()) -> Result<Advertised, Expected> {
        let Raw::Text(text) = raw else { return Err(ENDPOINT.into()) };
        Advertised::parse(text.trim()).ok_or_else(|| ENDPOINT.into())
    }

    fn show(value: &Advertised) -> Setting {
        Setting::Text(value.to_string())
    }
}

impl Kind<Vec<Listener>> for Listeners {
    type Bound = ();

    fn read(raw: &Raw, (): ()) -> Result<Vec<Listener>, Expected> {
        let list = raw.list().ok_or(LISTENER)?;
        if list.len() > limits::LISTENERS_MAX {
            return Err(format!("at most {} {LISTENER}", limits::LISTENERS_MAX));
        }
        list.iter().map(|text| Listener::parse(text)).collect()
    }

    fn show(value: &Vec<Listener>) -> Setting {
        Setting::List(value.iter().map(Listener::to_string).collect())
    }
}

impl Kind<u32> for FileMode {
    type Bound = ();

    /// A TOML integer is refused, because 504 could have been written as 0o770.
    fn read(raw: &Raw, (): ()) -> Result<u32, Expected> {
        let Raw::Text(text) = raw else { return Err(FILE_MODE.into()) };
        let mode = u32::from_str_radix(text.trim(), 8).ok();
        mode.filter(|mode| *mode <= 0o777).ok_or_else(|| FILE_MODE.into())
    }

    fn show(value: &u32) -> Setting {
        Setting::Text(format!("{value:o}"))
    }
}

impl Words for Routing {
    const WORDS: &'static [(&'static str, Routing)] =
        &[("redirect", Routing::Redirect), ("forward", Routing::Forward)];
}

#[cfg(test)]
mod tests {
    use super::{Advertised, Kind, Listener, Listeners, Raw};

    fn shown(text: &str) -> Option<String> {
        Listener::parse(text).ok().map(|listener| listener.to_string())
    }

    #[test]
    fn listeners_are_shown_as_they_are_written() {
        for text in [
            "outer 0.0.0.0:17001",
            "outer [::]:0 advertise localhost:17001",
            "plain 127.0.0.1:7201 advertise 10.0.0.1 forward",
            "six [::1]:7201 advertise [fe80::1]:80",
            "billing 0.0.0.0:6380 database 3",
            "watch 0.0.0.0:26379 advertise localhost sentinel",
            "balanced 0.0.0.0:7601 forward tls proxy",
            "jobs /run/crabcache/jobs.sock database 3",
            "mc unix:mc.sock memcached",
            "near 0.0.0.0:6390 local",
            "near 0.0.0.0:6390 database 3 memcached local tls",
            "near /run/near.sock forward local",
            "copies 0.0.0.0:6391 replicated",
            "copies 0.0.0.0:6391 database 16 replicated tls proxy",
        ] {
            assert_eq!(shown(text).as_deref(), Some(text));
        }
        assert_eq!(shown("a unix:"), None);
        for text in ["", "outer", "outer 7001", "out;er 1.2.3.4:1", "a 1.2.3.4:1 advertise"] {
            assert_eq!(shown(text), None, "{text}");
        }
        for options in ["database", "database 0", "database 17", "database 1 sentinel"] {
            assert_eq!(shown(&format!("a 1.2.3.4:1 {options}")), None, "{options}");
        }
        for text in ["fd00::4", "[fd00::4]"] {
            assert_eq!(Advertised::parse(text).unwrap().to_string(), "fd00::4");
        }
        for text in ["a b", "host:0", "host:x", ":7001", "a\"b"] {
            assert_eq!(Advertised::parse(text), None, "{text}");
        }
    }

    #[test]
    fn mistakes_are_explained() {
        for (text, reason) in [
            ("a 1.2.3.4:1 forward locl", "no option \"locl\""),
            ("a localhost:1", "an IP address"),
            ("a 1.2.3.4:1 database 17", "from 1 to 16"),
            ("a 1.2.3.4:1 memcached sentinel", "serves no data"),
            ("a 1.2.3.4:1 local replicated", "local or replicated"),
            ("a 1.2.3.4:1 sentinel local", "serves no data"),
            ("a 1.2.3.4:1 replicated sentinel", "serves no data"),
            ("a 1.2.3.4:1 forward replicated", "without forward"),
            ("a 1.2.3.4:1 database 3 memcached replicated", "without memcached"),
            ("a /run/a.sock database 3 replicated", "Unix socket"),
        ] {
            let error = Listeners::read(&Raw::Text(text.into()), ()).unwrap_err();
            assert!(error.contains(reason), "{text}: {error}");
        }
    }
}
