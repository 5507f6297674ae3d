//! Decides who may send the commands into which memcached requests are translated.

use super::check::Refusal;
use super::{Dispatch, Origin};
use cluster::database::Database;
use crabcache_common::acl::User;
use crabcache_protocol::command::memcached::{IMPORT_PREFIX, MemcachedOp};
use crabcache_protocol::command::spec::Spec;
use crabcache_protocol::command::{Args, parse};

impl Dispatch<'_> {
    /// The refusal of such a command, unless it may run. The client's node has decided about a
    /// forwarded one.
    #[inline(never)]
    pub(super) fn memcached_refusal<'c>(&self, args: Args<'c>) -> Option<Refusal<'c>> {
        let is_unknown = self.caller.origin == Origin::Client
            && !self.is_memcached
            && !args.get(0).starts_with(IMPORT_PREFIX.as_bytes());
        let text = is_unknown.then(|| parse::unknown_command(args).into())?;
        Some(Refusal { spec: None, text, denial: None })
    }
}

/// Keeps a user who cannot refresh an item from claiming its refresh. Returns whether the command
/// needs no further check.
#[inline(never)]
pub(super) fn restrict(
    user: &User,
    (spec, op): (&Spec, &mut MemcachedOp<'_>),
    key: &[u8],
    database: Database,
) -> bool {
    if !user.may_set(database, key) {
        op.drop_claim();
    }
    user.allows_plainly(spec, key, database) && !op.also_expires()
}
