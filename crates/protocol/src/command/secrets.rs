//! Finds the arguments of a command that MONITOR, SLOWLOG and logs must not show.

use super::session::{AclOp, ConfigOp, ConnectionOp, CrabcacheOp, SessionOp};
use super::spec::Spec;
use super::{Args, migrate};

/// What is shown in place of a secret.
pub const REDACTED: &[u8] = b"(redacted)";
/// Parts of the names of secret settings, including those that only Redis has.
const SECRET_SETTINGS: [&str; 6] =
    ["pas", "masterauth", "primaryauth", "token", "users", "headers"];
/// Settings whose ordinary values resemble such names, as in `join token`.
const PLAIN_SETTINGS: [&str; 4] =
    ["join", "cluster.join", "insight.prefixes", "server.migrate_targets"];

/// The arguments of a command, including its names, with secrets replaced by [`REDACTED`].
pub fn redacted<'a>(spec: &Spec, args: Args<'a>) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    let op = spec.session_op();
    let of_migrate =
        if op == Some(SessionOp::Migrate) { migrate::secrets(args) } else { Vec::new() };
    let is_secret_name = |word: &[u8]| {
        let is_in_word =
            |part: &[u8]| word.windows(part.len()).any(|it| it.eq_ignore_ascii_case(part));
        SECRET_SETTINGS.iter().any(|part| is_in_word(part.as_bytes()))
    };
    let is_plain_value = |i: usize| {
        PLAIN_SETTINGS.iter().any(|name| args.get(i - 1).eq_ignore_ascii_case(name.as_bytes()))
    };
    // A password can look like any other word, so nothing after the first secret is shown.
    let first_secret = match op {
        Some(SessionOp::Connection(ConnectionOp::Auth)) => Some(1),
        Some(SessionOp::Connection(ConnectionOp::Hello)) => Some(2),
        Some(SessionOp::Config(ConfigOp::Set) | SessionOp::Crabcache(CrabcacheOp::Settings)) => {
            let is_secret = |i: &usize| is_secret_name(args.get(*i)) && !is_plain_value(*i);
            (2..args.len()).find(is_secret).map(|name| name + 1)
        }
        Some(SessionOp::Acl(AclOp::DryRun)) => Some(4),
        _ => None,
    };
    (0..args.len()).map(move |i| {
        let word = args.get(i);
        let is_secret = match op {
            Some(SessionOp::Migrate) => of_migrate.get(i) == Some(&true),
            Some(SessionOp::Acl(AclOp::SetUser)) => match i {
                // The name may have been forgotten.
                ..3 => word.first().is_some_and(|byte| b"<>#!".contains(byte)),
                _ => may_be_password(word),
            },
            Some(SessionOp::Crabcache(CrabcacheOp::Token)) => i == 2,
            _ => first_secret.is_some_and(|first| i >= first),
        };
        if is_secret { REDACTED } else { word }
    })
}

/// Whether a rule of ACL SETUSER has a password or digest, or is unknown: it may be a password
/// without its `>`.
fn may_be_password(rule: &[u8]) -> bool {
    const STARTS: &str = "~ % & + - ( db= cert: rate: connections:";
    const WORDS: &str = "on off nopass reset resetpass resetkeys resetchannels resetdbs resetcerts \
                         allkeys allchannels allcommands alldbs nocommands clearselectors )";
    let is_known = STARTS.split(' ').any(|start| rule.starts_with(start.as_bytes()))
        || WORDS.split(' ').any(|word| rule.eq_ignore_ascii_case(word.as_bytes()));
    !is_known || rule.iter().any(|byte| b"<>#!".contains(byte))
}

#[cfg(test)]
mod tests {
    use super::redacted;
    use crate::command::parse::parse;
    use crate::command::{Arg, Args, Time};

    #[test]
    fn secrets_are_replaced() {
        for (line, shown) in [
            ("AUTH app pw", "AUTH ? ?"),
            ("HELLO 3 AUTH app pw", "HELLO 3 ? ? ?"),
            ("CONFIG SET hz 10 RequirePass pw", "CONFIG SET hz 10 RequirePass ?"),
            ("ACL SETUSER app on >pw pw ~a:* +get", "ACL SETUSER app on ? ? ~a:* +get"),
            ("MIGRATE h 1 k 0 5 AUTH pw", "MIGRATE h 1 k 0 5 AUTH ?"),
            ("CONFIG SET masterauth pw", "CONFIG SET masterauth ?"),
            ("CRABCACHE SETTINGS SET requirepass pw", "CRABCACHE SETTINGS SET requirepass ?"),
            ("CRABCACHE SETTINGS join token lease 2s", "CRABCACHE SETTINGS join token lease 2s"),
            ("ACL SETUSER >pw", "ACL SETUSER ?"),
            ("SET auth pw", "SET auth pw"),
        ] {
            let words: Vec<_> = line.split(' ').map(|word| Arg::Shared(word.into())).collect();
            let args = Args::new(&[], &words);
            let words: Vec<_> = redacted(parse(args, Time(0), 0).unwrap().spec, args).collect();
            let text = String::from_utf8(words.join(&b' ')).unwrap();
            assert_eq!(text.replace("(redacted)", "?"), shown);
        }
    }
}
