//! Finds the servers that hold the source's keys: itself, or the primaries of its cluster.

use super::{Failed, MigrateOptions};
use crate::cli::client::{Client, ClientError, ClientLimits, Reply};
use crate::config::{Secret, Text};

/// Environment variables for credentials, which must not appear on a command line.
const USER_VARIABLE: &str = "CRABCACHE_FROM_USER";
const PASSWORD_VARIABLE: &str = "CRABCACHE_FROM_PASSWORD";

/// Connections to all servers that hold keys of the source.
pub(super) fn connect(options: &MigrateOptions) -> Result<Vec<Client>, Failed> {
    let (user, password) = (user(options), password(options)?);
    let open = |address: &str| -> Result<Client, Failed> {
        let mut client = Client::connect(address, ClientLimits::TRANSFER)?;
        if let Some(password) = &password {
            let mut words: Vec<&[u8]> = vec![b"AUTH"];
            words.extend(user.as_ref().map(String::as_bytes));
            words.push(password.expose().as_bytes());
            client.call(&words)?;
        }
        Ok(client)
    };
    let mut first = open(&options.from)?;
    let primaries = if forwards(&mut first)? { Vec::new() } else { find(&mut first, options)? };
    // One server, or a cluster of one, is best reached where it was found.
    let mut clients = match primaries.as_slice() {
        [] | [_] => vec![first],
        all => all.iter().map(|address| open(address)).collect::<Result<_, _>>()?,
    };
    if options.db > 0 {
        let number = options.db.to_string();
        for client in &mut clients {
            client.call(&[b"SELECT", number.as_bytes()]).map_err(|error| {
                Failed::Usage(format!("database {number} of the source: {error}"))
            })?;
        }
    }
    Ok(clients)
}

/// Makes a CrabCache answer for its whole cluster; false if the server is another one.
pub(super) fn forwards(client: &mut Client) -> Result<bool, ClientError> {
    match client.call(&[b"CLIENT", b"ROUTING", b"FORWARD"]) {
        Ok(_) => Ok(true),
        Err(ClientError::Refused(text)) if text.starts_with("NOAUTH") => {
            Err(ClientError::Refused(text))
        }
        Err(ClientError::Refused(_)) => Ok(false),
        Err(error) => Err(error),
    }
}

fn find(client: &mut Client, options: &MigrateOptions) -> Result<Vec<String>, Failed> {
    let host = options.from.rsplit_once(':').map_or(options.from.as_str(), |(host, _)| host);
    match client.call(&[b"CLUSTER", b"SLOTS"]) {
        Ok(slots) => primaries(slots, host).ok_or_else(|| ClientError::Protocol.into()),
        // No cluster, or no such command.
        Err(ClientError::Refused(_)) => Ok(Vec::new()),
        Err(error) => Err(error.into()),
    }
}

/// The addresses of the primaries in a reply to CLUSTER SLOTS. A node that has no name is at the
/// `host` that was asked.
fn primaries(slots: Reply, host: &str) -> Option<Vec<String>> {
    let mut found = Vec::new();
    for range in slots.into_array().ok()? {
        let primary = range.into_array().ok()?.into_iter().nth(2)?;
        let mut parts = primary.into_array().ok()?.into_iter();
        let name = match parts.next()? {
            Reply::Bulk(name) if !name.is_empty() => String::from_utf8(name).ok()?,
            Reply::Bulk(_) | Reply::Null => host.to_owned(),
            _ => return None,
        };
        let Reply::Integer(port) = parts.next()? else { return None };
        let is_bare = name.contains(':') && !name.starts_with('[');
        let address = if is_bare { format!("[{name}]:{port}") } else { format!("{name}:{port}") };
        if !found.contains(&address) {
            found.push(address);
        }
    }
    Some(found)
}

fn user(options: &MigrateOptions) -> Option<String> {
    options.from_user.clone().or_else(|| std::env::var(USER_VARIABLE).ok())
}

fn password(options: &MigrateOptions) -> Result<Option<Secret>, Failed> {
    let Some(path) = &options.from_password_file else {
        return Ok(std::env::var(PASSWORD_VARIABLE).ok().map(Secret::new));
    };
    let read = Text::read(path);
    let read = read.map_err(|error| Failed::Usage(format!("{}: {error}", path.display())))?;
    Ok(Some(Secret::new(read.text.trim())))
}

#[cfg(test)]
mod tests {
    use super::primaries;
    use crate::cli::client::Reply;

    fn range(host: Reply, port: &str) -> Reply {
        let line = |text: &str| text.parse().map_or(Reply::Null, Reply::Integer);
        let node = |host| Reply::Array(vec![host, line(port), Reply::Bulk(b"id".to_vec())]);
        let replica = node(Reply::Bulk(b"replica".to_vec()));
        Reply::Array(vec![line("0"), line("9"), node(host), replica])
    }

    #[test]
    fn primaries_are_found_once_each() {
        let name = |name: &str| Reply::Bulk(name.into());
        let slots = vec![
            range(name("a"), "1"),
            range(name("::1"), "2"),
            range(name("a"), "1"),
            range(name(""), "3"),
            range(Reply::Null, "4"),
        ];
        let found = primaries(Reply::Array(slots), "host").unwrap();
        assert_eq!(found, ["a:1", "[::1]:2", "host:3", "host:4"]);
        assert_eq!(primaries(Reply::Array(vec![]), "host"), Some(vec![]));
        for odd in [Reply::Null, Reply::Array(vec![Reply::Array(vec![])])] {
            assert_eq!(primaries(odd, "host"), None);
        }
    }
}
