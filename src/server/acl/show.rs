//! The replies that describe users and categories. Pure.

use crate::dispatch::Answer;
use crabcache_common::acl::{Selector, User, category_members, category_names, quoted};
use crabcache_protocol::command::reply::ReplyWriter;

/// An array of strings.
pub(super) fn words(words: impl IntoIterator<Item = impl AsRef<str>>, out: &mut Answer<'_>) {
    let words: Vec<_> = words.into_iter().collect();
    out.array(words.len());
    words.iter().for_each(|word| out.bulk(word.as_ref().as_bytes()));
}

/// ACL CAT.
pub(super) fn categories(name: Option<&[u8]>, out: &mut Answer<'_>) {
    let Some(name) = name else { return words(category_names(), out) };
    match category_members(name) {
        Some(members) => words(members.iter().map(|spec| spec.name), out),
        None => out.error(&format!("ERR Unknown category '{}'", quoted(name))),
    }
}

/// ACL GETUSER: Redis's fields, followed by those of our own rules that the user has.
pub(super) fn user(user: &User, out: &mut Answer<'_>) {
    let (databases, passwords) = (user.root().database_rule(), user.passwords());
    let limits = [("rate", user.rate()), ("connections", user.connections())];
    let limits: Vec<_> = limits.iter().filter_map(|(name, n)| Some((*name, (*n)?.get()))).collect();
    let lists = [databases.is_empty(), user.certificates().is_empty(), passwords.is_empty()];
    out.map(6 + limits.len() + lists.iter().filter(|is_empty| !**is_empty).count());
    out.bulk(b"flags");
    out.set(user.flags().count());
    user.flags().for_each(|flag| out.bulk(flag.as_bytes()));
    out.bulk(b"passwords");
    words(passwords.iter().map(|password| password.digest_hex()), out);
    rules(user.root(), out);
    out.bulk(b"selectors");
    out.array(user.selectors().len());
    for selector in user.selectors() {
        out.map(3 + usize::from(!selector.database_rule().is_empty()));
        rules(selector, out);
        database_rule(selector, out);
    }
    database_rule(user.root(), out);
    if !user.certificates().is_empty() {
        out.bulk(b"certificates");
        words(user.certificates(), out);
    }
    for (name, number) in limits {
        out.bulk(name.as_bytes());
        out.integer(number.into());
    }
    if !passwords.is_empty() {
        out.bulk(b"passwords-last-used");
        out.array(passwords.len());
        passwords.iter().for_each(|it| out.integer(it.last_used_ms().map_or(0, u64::cast_signed)));
    }
}

fn rules(selector: &Selector, out: &mut Answer<'_>) {
    field("commands", &selector.command_rules(), out);
    field("keys", &selector.key_rules(), out);
    field("channels", &selector.channel_rules(), out);
}

fn database_rule(selector: &Selector, out: &mut Answer<'_>) {
    let rule = selector.database_rule();
    if !rule.is_empty() {
        field("databases", &rule, out);
    }
}

pub(super) fn field(name: &str, value: &str, out: &mut Answer<'_>) {
    out.bulk(name.as_bytes());
    out.bulk(value.as_bytes());
}
