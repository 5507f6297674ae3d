//! A proxy that intercepts commands on their way to a server.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

/// What a proxy does with a command.
pub(crate) enum Action {
    Forward,
    Reply(String),
    Close,
}

impl Action {
    pub(crate) fn bulk(text: &str) -> Action {
        Action::Reply(format!("${}\r\n{text}\r\n", text.len()))
    }
}

/// Starts a proxy for `upstream` and returns its address. `intercept` receives the start of each
/// command as a line.
pub(crate) fn proxy(
    upstream: &str,
    intercept: impl FnMut(&str) -> Action + Send + 'static,
) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    let (upstream, intercept) = (upstream.to_owned(), Arc::new(Mutex::new(intercept)));
    thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let (server, intercept) = (TcpStream::connect(&upstream), intercept.clone());
            let intercept = move |line: &str| intercept.lock().expect("no panic")(line);
            thread::spawn(move || relay(client, server.ok()?, &intercept));
        }
    });
    address
}

fn relay(client: TcpStream, server: TcpStream, intercept: &dyn Fn(&str) -> Action) -> Option<()> {
    client.set_nodelay(true).and(server.set_nodelay(true)).ok()?;
    let (mut client, mut server) = (BufReader::new(client), BufReader::new(server));
    loop {
        let (mut command, mut reply) = (Vec::new(), Vec::new());
        read_value(&mut client, &mut command)?;
        let words = crabcache_protocol::resp::split_command(&command)?;
        let start =
            words.iter().take(3).map(|word| String::from_utf8_lossy(&word[..word.len().min(80)]));
        match intercept(&start.collect::<Vec<_>>().join(" ")) {
            Action::Close => return None,
            Action::Reply(text) => reply = text.into_bytes(),
            Action::Forward => {
                server.get_mut().write_all(&command).ok()?;
                if words[0] == b"PSYNC" {
                    return splice(client, server);
                }
                read_value(&mut server, &mut reply)?;
            }
        }
        client.get_mut().write_all(&reply).ok()?;
    }
}

/// Passes all further bytes on, in both directions.
fn splice(mut client: BufReader<TcpStream>, mut server: BufReader<TcpStream>) -> Option<()> {
    let (mut down, mut up) =
        client.get_ref().try_clone().ok().zip(server.get_ref().try_clone().ok())?;
    thread::spawn(move || io::copy(&mut server, &mut down));
    let _ = io::copy(&mut client, &mut up);
    up.shutdown(Shutdown::Both).ok()
}

/// Appends the bytes of one RESP2 value to `out`.
fn read_value(from: &mut impl BufRead, out: &mut Vec<u8>) -> Option<()> {
    let mut line = String::new();
    from.read_line(&mut line).ok()?;
    out.extend_from_slice(line.as_bytes());
    match (line.get(..1)?, line[1..].trim_end().parse::<u64>()) {
        ("$", Ok(length)) => from.take(length + 2).read_to_end(out).ok().map(drop),
        ("*", Ok(count)) => (0..count).try_for_each(|_| read_value(from, out)),
        _ => Some(()),
    }
}
