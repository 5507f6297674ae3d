//! `crabcache cli` with commands, scripts and variables as other systems and editors save them.

use std::io::Write;
use std::process::{Command, Output};
use tempfile::NamedTempFile;
use testkit::{Node, crabcache};

fn cli(node: &Node, words: &[&str]) -> Command {
    let mut command = crabcache(&[&["cli"], words].concat());
    command.env("CRABCACHE_ADDRESS", node.address().to_string());
    command
}

fn file(bytes: &[u8]) -> NamedTempFile {
    let mut file = NamedTempFile::new().expect("a file");
    file.write_all(bytes).expect("a writable file");
    file
}

fn feed(command: &mut Command, input: &[u8]) -> Output {
    command.stdin(file(input).reopen().expect("a file")).output().expect("it runs")
}

/// The output of a run that succeeds.
#[track_caller]
fn printed(command: &mut Command, input: &[u8]) -> Vec<u8> {
    let done = feed(command, input);
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    done.stdout
}

/// The text with CRLF and a byte-order mark, in UTF-8 and in both byte orders of UTF-16.
fn saved_on_windows(text: &str) -> [Vec<u8>; 3] {
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16 = |encode: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(encode).collect();
    [text.clone().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)]
}

#[test]
fn commands_are_read_in_every_encoding() {
    let node = Node::start(&[]);
    for input in saved_on_windows("SELECT 3\nSET k Köln\n") {
        for options in [&[][..], &["--pipe"]] {
            printed(&mut cli(&node, options), &input);
            let value = printed(&mut cli(&node, &["-n", "3", "getdel", "k"]), b"");
            assert_eq!(value, "Köln\n".as_bytes());
        }
    }
}

#[test]
fn password_and_commands_share_one_encoding() {
    let node = Node::start(&["server.tokens=hunter2"]);
    for input in saved_on_windows("hunter2\nping\n") {
        assert_eq!(printed(&mut cli(&node, &["--askpass"]), &input), b"PONG\n");
    }
}

#[cfg(feature = "scripts")]
#[test]
fn scripts_are_read_in_every_encoding() {
    let node = Node::start(&[]);
    for script in saved_on_windows("-- A city.\nreturn 'Köln'\n") {
        let script = file(&script);
        let value = printed(cli(&node, &["--eval"]).arg(script.path()), b"");
        assert_eq!(value, "Köln\n".as_bytes());
    }
}

#[test]
fn lines_that_end_with_cr_are_refused() {
    let node = Node::start(&[]);
    for options in [&[][..], &["--pipe"]] {
        for input in ["RPUSH q a\rRPUSH q b\r", "PING\nRPUSH q \"\\r\"\rRPUSH q b\n"] {
            let done = feed(&mut cli(&node, options), input.as_bytes());
            let error = String::from_utf8_lossy(&done.stderr);
            assert!(!done.status.success() && error.contains("the lines end with CR"), "{error}");
        }
        printed(&mut cli(&node, options), b"SET quoted 'a\rb'\r\n");
    }
    assert_eq!(node.connect().number(&["EXISTS", "q"]), 0);
}

#[test]
fn binary_values_stay_exact() {
    let node = Node::start(&[]);
    for value in [b"\xff\xfea\0\r\n", b"\xef\xbb\xbf\xff\r\0"] {
        let resp = [b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$6\r\n", &value[..], b"\r\n"].concat();
        for (options, input) in [(&["--pipe"][..], &resp[..]), (&["-x", "set", "k"], &value[..])] {
            printed(&mut cli(&node, options), input);
            let stored = printed(&mut cli(&node, &["getdel", "k"]), b"");
            assert_eq!(stored, [&value[..], b"\n"].concat());
        }
    }
}

#[test]
fn variables_may_end_with_cr() {
    let node = Node::start(&["server.tokens=hunter2"]);
    let address = node.address().to_string();
    let variables =
        [("ADDRESS", &*address), ("TLS", "false"), ("USER", "default"), ("TOKEN", "hunter2")];
    let variables = variables.map(|(name, it)| (format!("CRABCACHE_{name}"), format!("{it}\r")));
    assert_eq!(printed(cli(&node, &["ping"]).envs(variables), b""), b"PONG\n");
}
