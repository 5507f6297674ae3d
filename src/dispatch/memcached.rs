//! Decides who may send the commands into which memcached requests are translated.

use super::check::Refusal;
use super::{Dispatch, Origin};
use crate::acl::User;
use crate::command::memcached::{IMPORT_PREFIX, MemcachedOp};
use crate::command::spec::Spec;
use crate::command::{Args, parse};
use cluster::database::Database;
use cluster::features::MEMCACHED_PROTOCOL;

const MIXED: &str = "ERR a node of this cluster runs an older version that does not support \
    memcached clients: upgrade it first";

impl Dispatch<'_> {
    /// The refusal of such a command, unless it may run. The client's node has decided about a
    /// forwarded one.
    #[inline(never)]
    pub(super) fn memcached_refusal<'c>(
        &self,
        spec: &'static Spec,
        args: Args<'c>,
    ) -> Option<Refusal<'c>> {
        let is_import = || args.get(0).starts_with(IMPORT_PREFIX.as_bytes());
        let (spec, text) = match self.caller.origin {
            Origin::Peer | Origin::Loopback => return None,
            Origin::Client if !self.is_memcached && !is_import() => {
                (None, parse::unknown_command(args).into())
            }
            Origin::Client if self.view?.protocol() >= MEMCACHED_PROTOCOL => return None,
            Origin::Client => (Some(spec), MIXED.into()),
        };
        Some(Refusal { spec, text, denial: None })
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
