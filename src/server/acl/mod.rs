//! ACL: the commands that show and change users.

mod change;
mod cluster;
mod denials;
mod revoke;
mod show;
mod stored;

pub(super) use cluster::ClusterUsers;
pub use cluster::{previous_users, stored_users};
pub(super) use revoke::may_keep;

use super::Server;
use crate::dispatch::Answer;
use crate::limits::acl::GENPASS_BITS_MAX;
use crate::worker::{Call, Pause, Session};
use crabcache_common::acl::{self, DEFAULT_USER, Edit, Request};
use crabcache_protocol::command::parse::{self, Action, number};
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::session::AclOp;
use crabcache_protocol::command::{Args, spec};
use data_encoding::HEXLOWER;
use ring::rand::{SecureRandom, SystemRandom};

const NO_FILE: &str = "ERR This Redis instance is not configured to use an ACL file. Set \
                       server.acl_file, or store the users with CONFIG REWRITE";

impl Server {
    /// Executes a subcommand of ACL.
    pub(super) fn acl(
        &self,
        op: AclOp,
        call: &Call<'_>,
        session: &mut Session,
        out: &mut Answer<'_>,
    ) -> Option<Pause> {
        let (args, users) = (call.args.from(2), self.shared.acl.users());
        let owned = |args: Args<'_>| args.iter().map(<[u8]>::to_vec).collect::<Vec<_>>();
        match op {
            AclOp::Cat | AclOp::GenPass | AclOp::Log if args.len() > 1 => {
                out.error(&parse::wrong_subcommand(call.args));
            }
            AclOp::WhoAmI => {
                let user = session.client.user();
                out.bulk(user.as_ref().map_or(DEFAULT_USER, |user| user.name()).as_bytes());
            }
            AclOp::Cat => show::categories(args.iter().next(), out),
            AclOp::Users => show::words(users.all().map(|user| user.name()), out),
            AclOp::List => {
                let line = |user: &acl::User| format!("user {} {}", user.name(), user.describe());
                show::words(users.all().map(|user| line(user)), out);
            }
            AclOp::GetUser => match users.by_name(args.get(0)) {
                Some(user) => show::user(user, out),
                None => out.null(),
            },
            AclOp::DryRun => self.dry_run(call, session, out),
            AclOp::GenPass => generate_password(args.iter().next(), out),
            AclOp::Log => return self.denial_log(call, session, out),
            AclOp::SetUser => {
                let edit =
                    Edit::Set { name: args.get(0).into(), rules: owned(args.from(1)).into() };
                return self.change_users(edit, session, out);
            }
            AclOp::DelUser => return self.change_users(Edit::Delete(owned(args)), session, out),
            AclOp::Load | AclOp::Save => return self.acl_file(op, session, out),
        }
        None
    }

    /// ACL LOAD and ACL SAVE. This worker waits for the disk, as with CONFIG REWRITE.
    fn acl_file(&self, op: AclOp, session: &mut Session, out: &mut Answer<'_>) -> Option<Pause> {
        let config = self.config.lock().clone();
        if config.server.acl_file.as_os_str().is_empty() {
            out.error(NO_FILE);
        } else if op == AclOp::Load {
            match config.users() {
                Ok(users) => return self.change_users(Edit::Replace(users), session, out),
                Err(reason) => out.error(&format!("ERR {reason}. No user was changed")),
            }
        } else {
            match self.save_users(&config) {
                Ok(()) => out.simple("OK"),
                Err(reason) => out.error(&format!("ERR {reason}")),
            }
        }
        None
    }

    /// ACL DRYRUN, in the caller's database.
    fn dry_run(&self, call: &Call<'_>, session: &Session, out: &mut Answer<'_>) {
        let (name, args) = (call.args.get(2), call.args.from(3));
        let Some(user) = self.shared.acl.users().by_name(name).cloned() else {
            return out.error(&format!("ERR User '{}' not found", acl::quoted(name)));
        };
        let (spec, command) = match parse::parse(args, call.now, 0) {
            Ok(parse::Request { spec, action: Action::Data(command) }) => (spec, Some(command)),
            Ok(parsed) => (parsed.spec, None),
            Err(parse::Refusal { spec: Some(spec), .. }) if spec.takes(args.len()) => (spec, None),
            Err(refusal) if spec::lookup(args.get(0)).is_some() => return out.error(&refusal.text),
            Err(_) => {
                return out.error(&format!("ERR Command '{}' not found", acl::quoted(args.get(0))));
            }
        };
        let (database, numbering) = (session.database, session.numbering);
        match user.check(&Request { spec, args, command: command.as_ref(), database, numbering }) {
            Ok(()) => out.simple("OK"),
            Err(denial) => out.bulk(denial.explain(&user).as_bytes()),
        }
    }
}

/// ACL GENPASS.
fn generate_password(bits: Option<&[u8]>, out: &mut Answer<'_>) {
    let Some(bits @ 1..=GENPASS_BITS_MAX) = bits.map_or(Some(256), number::integer) else {
        return out.error(&format!(
            "ERR ACL GENPASS argument must be the number of bits for the output password, a \
             positive number up to {GENPASS_BITS_MAX}"
        ));
    };
    let digits = (bits as usize).div_ceil(4);
    let mut bytes = vec![0; digits.div_ceil(2)];
    match SystemRandom::new().fill(&mut bytes) {
        Ok(()) => out.bulk(&HEXLOWER.encode(&bytes).as_bytes()[..digits]),
        Err(_) => out.error("ERR the system's random number generator failed"),
    }
}
