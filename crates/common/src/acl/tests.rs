//! Tests of rules, checks and the table of users.

use super::{Acl, Definitions, Edit, Password, Reason, Request, User, UserId};
use bytes::Bytes;
use cluster::control::Rules;
use cluster::database::{Database, Numbering};
use crabcache_protocol::command::parse::{Action, parse};
use crabcache_protocol::command::{Arg, Args, Time};
use proptest::prelude::{ProptestConfig, prop, prop_assert_eq, proptest};

fn user(rules: &str) -> User {
    User::parse("app", rules).unwrap()
}

fn set(name: &str, rules: &str) -> Edit {
    let rules: Vec<Vec<u8>> = rules.split(' ').map(Vec::from).collect();
    Edit::Set { name: name.into(), rules: rules.into() }
}

/// Why a command in database 0 is denied, and the object.
fn denial(user: &User, line: &str) -> Option<(Reason, String)> {
    let word = |word: &str| Arg::Shared(Bytes::copy_from_slice(word.as_bytes()));
    let words: Vec<Arg> = line.split(' ').map(word).collect();
    let args = Args::new(&[], &words);
    let parsed = parse(args, Time(0), 0).unwrap();
    let command = if let Action::Data(command) = &parsed.action { Some(command) } else { None };
    let (database, numbering) = (Database::SPREAD, Numbering::default());
    let denial = user.check(&Request { spec: parsed.spec, args, command, database, numbering });
    denial.err().map(|denial| (denial.reason, denial.object()))
}

fn reason(rules: &str, line: &str) -> Option<Reason> {
    denial(&user(rules), line).map(|(reason, _)| reason)
}

#[test]
fn later_rules_replace_earlier_ones() {
    for (rules, shown) in [
        ("+get -set +set -GET", "-@all +set -get"),
        ("+@all -@hash +hget -@hash", "+@all +hget -@hash"),
        ("+config|get +client|id +config", "-@all +client|id +config"),
        ("+select|0 +select|0 +@observe", "-@all +select|0 +@observe"),
    ] {
        assert_eq!(user(rules).root().command_rules(), shown);
    }
    assert_eq!(user("%R~a %W~a %W~b").root().key_rules(), "~a %W~b");
    assert_eq!(user("~a %R~* %W~*").root().key_rules(), "~*");
}

#[test]
fn invalid_rules_name_the_rule_but_no_password() {
    for (rules, error) in [
        ("on bogus", "'bogus': Syntax error"),
        ("+nothing", "'+nothing': Unknown command"),
        ("db=17", "'db=17': Expected database numbers"),
        ("rate:fast", "'rate:fast': Expected commands per second"),
        ("~* ~a", "'~a': Adding a pattern after"),
        ("(+get", "Unmatched parenthesis"),
        ("<secret", "'<(redacted)': The password"),
        ("(+get >secret)", "'(+get >(redacted)': Syntax error"),
    ] {
        let text = User::parse("app", rules).unwrap_err();
        assert!(text.contains(error) && !text.contains("secret"), "{text}");
    }
    let ambiguous = User::blank("app").with([&b"(~a) +get)"[..]].into_iter());
    assert!(ambiguous.unwrap_err().contains("must not end with a parenthesis"));
}

#[test]
fn keys_need_the_access_that_the_command_uses() {
    let rules = "+@all %R~r* %W~w* ~b*";
    for line in ["GET r", "SET w 1", "STRLEN w", "COPY r w", "SET b 1 GET", "SORT r STORE w"] {
        assert_eq!(reason(rules, line), None, "{line}");
    }
    for line in ["GET w", "SET r 1", "SET w 1 GET", "COPY w r", "MGET r x", "FLUSHDB", "WATCH x"] {
        assert_eq!(reason(rules, line), Some(Reason::Key), "{line}");
    }
}

#[test]
fn an_option_cannot_hide_a_key() {
    let user = user("+@all ~app:*");
    for line in [
        "SORT app:a STORE other BY store",
        "SORT app:a STORE other BY store app:b",
        "XREADGROUP GROUP streams app:c STREAMS other >",
        "GEORADIUS app:a 0 0 1 m STORE app:b STOREDIST other",
    ] {
        assert!(parse_fails(line) || denial(&user, line).is_some(), "{line}");
    }
    assert_eq!(
        denial(&user, "SORT app:a STORE other BY store"),
        Some((Reason::Key, "other".into()))
    );
    assert_eq!(reason("+@all ~app:*", "SORT app:a BY app:*"), Some(Reason::SortPattern));
    assert_eq!(reason("+@all ~app:*", "SORT app:a BY nosort GET #"), None);
}

fn parse_fails(line: &str) -> bool {
    let words: Vec<Arg> = line.split(' ').map(|word| Arg::Shared(word.to_owned().into())).collect();
    parse(Args::new(&[], &words), Time(0), 0).is_err()
}

#[test]
fn scripts_need_their_own_category() {
    for line in ["EVAL x 0", "EVAL_RO x 0", "FCALL f 0"] {
        assert_eq!(reason("+@read +@write ~*", line), Some(Reason::Command), "{line}");
        assert_eq!(reason("+@scripting", line), None, "{line}");
    }
}

#[test]
fn selectors_do_not_add_up() {
    let rules = "(+@all %R~r) (+@all %W~w)";
    assert_eq!((reason(rules, "GET r"), reason(rules, "SET w 1")), (None, None));
    assert_eq!(denial(&user(rules), "COPY r w"), Some((Reason::Key, "w".into())));
}

#[test]
fn all_databases_that_a_command_uses_are_checked() {
    let rules = "+@all ~* db=0,1";
    for line in ["GET a", "SELECT 1", "MOVE a 1", "COPY a b DB 1", "FLUSHDB"] {
        assert_eq!(reason(rules, line), None, "{line}");
    }
    for line in ["SELECT 2", "MOVE a 2", "COPY a b DB 2", "FLUSHALL"] {
        assert_eq!(reason(rules, line), Some(Reason::Database(2)), "{line}");
    }
    assert_eq!(reason("+@all ~* db=1", "EVAL x 0"), Some(Reason::Database(0)));
    assert_eq!(reason("+@all ~* db=1", "PING"), None);
}

#[test]
fn operators_cannot_change_passwords() {
    assert_eq!(reason("+@operate", "CONFIG SET maxmemory 1gb"), None);
    for name in ["RequirePass", "server.migrate_targets", "guard.audit_file"] {
        let line = format!("CONFIG SET maxmemory 1gb {name} x");
        assert_eq!(reason("+@operate", &line), Some(Reason::Command));
        assert_eq!(reason("+@operate +acl|setuser", &line), None);
    }
}

#[test]
fn a_certificate_is_no_password() {
    let any = Password::of(b"");
    assert!(!user("on cert:app").accepts(&any, 1));
    assert!(user("on nopass").accepts(&any, 1) && !user("off nopass").accepts(&any, 1));
    let both = Definitions::default().edited(&set("a", "cert:app")).unwrap();
    assert!(both.edited(&set("b", "cert:app")).unwrap_err().contains("Only one user"));
}

#[test]
fn logins_become_doubtful_when_a_credential_is_gone() {
    let earlier = user("on >a cert:x");
    assert!(user("on >b >a cert:x +get").accepts_logins_of(&earlier));
    for rules in ["off >a cert:x", "on >b cert:x", "on >a"] {
        assert!(!user(rules).accepts_logins_of(&earlier), "{rules}");
    }
    assert!(!user("on >a").accepts_logins_of(&user("on nopass")));
}

#[test]
fn users_keep_their_id_until_they_are_deleted() {
    let first = Definitions::default().edited(&set("app", "on >pw")).unwrap();
    let acl = Acl::new(first.clone(), false, false);
    let app = || acl.users().by_name(b"app").cloned();
    let id = app().unwrap().id();
    assert!(app().unwrap().accepts(&Password::of(b"pw"), 7));
    acl.install(first.edited(&set("app", "+get")).unwrap());
    assert_eq!((app().unwrap().id(), app().unwrap().passwords()[0].last_used_ms()), (id, Some(7)));
    acl.install(Definitions::default());
    acl.install(first);
    assert!(acl.user(id).is_none() && acl.restricted_user(id).is_err());
    assert!(acl.restricted_user(UserId::DEFAULT).unwrap().is_none());
}

#[test]
fn rules_of_a_newer_version_grant_nothing() {
    let rules = [("app".to_owned(), Rules("on nopass ~* +@all +future".into()))];
    let definitions = Definitions::stored(rules.into());
    let acl = Acl::new(Definitions::default(), false, false);
    assert_eq!(acl.install(definitions.clone()).len(), 1);
    assert!(!acl.users().by_name(b"app").unwrap().is_on());
    assert!(definitions.edited(&set("app", "reset on")).is_ok());
}

#[test]
fn a_file_is_refused_with_its_line() {
    let parsed =
        Definitions::parse_file("# ours\r\n\r\nuser a on >pw\t~a:* (+get ~b)\r\n").unwrap();
    assert_eq!(Definitions::parse_file(&parsed.file()), Ok(parsed));
    for text in ["user a\nuser a", "\nuser a +nothing", "user a\nb on", "\nuser"] {
        assert_eq!(Definitions::parse_file(text).unwrap_err().0, 2, "{text}");
    }
}

const RULES: &[&str] = &[
    "on",
    "off",
    "reset",
    "nopass",
    ">a",
    "<a",
    "~a*",
    "%R~a*",
    "%W~*",
    "%R~*",
    "%RW",
    "resetkeys",
    "&c",
    "&*",
    "+@all",
    "-@all",
    "+@read",
    "-@fast",
    "+get",
    "-get",
    "+client",
    "-client|id",
    "+select|1",
    "-select",
    "-@connection",
    "db=1,16",
    "resetdbs",
    "(",
    ")",
    "(+get",
    "~x)",
    "cert:A",
    "rate:5/s",
    "connections:2",
];

proptest! {
    #![proptest_config(ProptestConfig::with_cases(testkit::scaled(300)))]

    #[test]
    fn stored_rules_mean_what_was_set(
        rules in prop::collection::vec(prop::sample::select(RULES), 0..12),
    ) {
        if let Ok(first) = User::parse("app", &rules.join(" ")) {
            let second = user(&first.describe());
            prop_assert_eq!(first.describe(), second.describe());
            for line in ["GET a", "SET a 1", "CLIENT ID", "SELECT 1", "PING", "PUBLISH c 1"] {
                prop_assert_eq!(denial(&first, line), denial(&second, line));
            }
        }
    }
}
