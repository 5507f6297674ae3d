//! The command categories that rules can name: those of Redis, `@observe` and `@operate`. COMMAND
//! shows only Redis's.

use crabcache_protocol::command::session::SessionOp;
use crabcache_protocol::command::spec::{self, Category, Spec};

/// What a monitoring tool or a read-only dashboard needs. None of these reveals a key that the user
/// may not read.
const OBSERVE: &[&str] = &[
    "client|list",
    "cluster|info",
    "cluster|nodes",
    "cluster|shards",
    "cluster|slots",
    "crabcache|insight",
    "crabcache|plan",
    "crabcache|status",
    "info",
    "latency|histogram",
    "latency|latest",
    "ping",
    "slowlog|get",
    "slowlog|len",
    "stats",
];

/// Changes to the node and the cluster that give no access to data.
const OPERATE: &[&str] = &[
    "bgsave",
    "client|kill",
    "config|set",
    "crabcache|drain",
    "crabcache|failover",
    "crabcache|forget",
    "crabcache|move",
    "crabcache|movedb",
    "crabcache|recover",
    "crabcache|remove",
    "crabcache|undrain",
];

const OWN: [(&str, &[&str]); 2] = [("observe", OBSERVE), ("operate", OPERATE)];

/// The names of all categories, without `@`.
pub fn category_names() -> impl Iterator<Item = &'static str> {
    let redis = Category::ALL.into_iter().map(|category| category.name().trim_start_matches('@'));
    redis.chain(OWN.into_iter().map(|(name, _)| name))
}

/// The commands and subcommands of a category, which is named without `@` in any case.
pub fn category_members(name: &[u8]) -> Option<Vec<&'static Spec>> {
    let all = spec::all().iter();
    if let Some(category) = Category::named(name) {
        // The table marks scripts as reading or writing, but these categories must not allow them.
        let is_data = matches!(category, Category::Read | Category::Write);
        let is_script = |spec: &Spec| matches!(spec.session_op(), Some(SessionOp::Run(_)));
        let members = all.filter(|spec| spec.categories.contains(category));
        return Some(members.filter(|spec| !(is_data && is_script(spec))).collect());
    }
    let (_, names) = OWN.iter().find(|(own, _)| own.as_bytes().eq_ignore_ascii_case(name))?;
    Some(all.filter(|spec| names.contains(&spec.name)).collect())
}

#[cfg(test)]
mod tests {
    use super::{OWN, category_members};

    #[test]
    fn own_categories_name_existing_commands() {
        for (name, members) in OWN {
            assert_eq!(category_members(name.as_bytes()).unwrap().len(), members.len(), "{name}");
        }
    }
}
