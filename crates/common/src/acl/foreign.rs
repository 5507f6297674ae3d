//! The commands and categories that only Redis or Valkey has. Rules may name them, so that ACL
//! files from there load; such a rule allows and denies nothing.

/// From COMMAND LIST and ACL CAT of Redis 8.8 and Valkey 9.1, with STRALGO of Redis 6 and the
/// categories of the modules that come with Redis.
const NAMES: &str = "arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems \
    arlen armget armset arnext arop arring arscan arseek arset client|capa \
    client|import-source clusterscan cluster|cancelslotmigrations \
    cluster|flushslot cluster|getslotmigrations cluster|migrateslots \
    cluster|migration cluster|syncslots commandlog commandlog|get \
    commandlog|help commandlog|len commandlog|reset failover increx module|load \
    module|loadex module|unload pfdebug pfselftest psync replconf replicaof \
    restore-asking script|debug slaveof stralgo sync trimslots vadd vcard vdim \
    vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr vsim \
    xnack @array @cms @cuckoo @tdigest \
    @timeseries @topk";

/// What precedes the dot in the commands of those modules.
const MODULES: [&str; 8] = ["bf", "cf", "cms", "ft", "json", "tdigest", "topk", "ts"];

/// Whether a lower-case rule without its sign names such a command, subcommand or category.
pub(super) fn is_foreign(name: &str) -> bool {
    let is_word = |text: &str| {
        !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphabetic() || byte == b'_')
    };
    let is_listed = |name: &str| NAMES.split(' ').any(|known| known == name);
    // `+replconf|ack` allows a command with this first argument.
    let has_argument = |(command, argument): (&str, &str)| {
        !command.starts_with('@') && !argument.is_empty() && is_listed(command)
    };
    is_listed(name)
        || name.split_once('|').is_some_and(has_argument)
        || name.split_once('.').is_some_and(|(it, rest)| MODULES.contains(&it) && is_word(rest))
}
