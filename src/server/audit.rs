//! Decides which commands about the node are audited, and records them, logins, denials and the
//! dashboard's actions.

use super::Server;
use crate::audit::{Event, Kind, OK, Via, command_text};
use crate::dispatch::{Answer, WOULD_WAIT, audited_name, outcome_of};
use crate::worker::{Audited, Call, Denied, Pause, Session, delays_exec};
use crabcache_common::acl::Context;
use crabcache_common::config::Config;
use crabcache_protocol::command::secrets::{REDACTED, redacted};
use crabcache_protocol::command::session::{
    AclOp, BackupOp, ClientOp, ConfigOp, CrabcacheOp, FunctionOp, HotKeysOp, LatencyOp, MemoryOp,
    MessageOp, SaveOp, ScriptOp, SessionOp, SlowlogOp, StandbyOp,
};
use crabcache_protocol::command::spec::{self, Flag};
use std::net::SocketAddr;

/// Stands for a name that is no user's, since it may be a password in the wrong field.
const UNKNOWN_USER: &str = "(unknown)";
/// The extensions that CONFIG SET accepts. Clients choose a part of each line, so they must not be
/// able to create a file that a shell or cron would run.
const EXTENSIONS: [&str; 3] = ["log", "jsonl", "json"];

/// How a command is audited; `None` if it is not.
pub(super) fn kind_of(call: &Call<'_>) -> Option<Kind> {
    let is_sub = |name: &str| call.args.get(1).eq_ignore_ascii_case(name.as_bytes());
    let changes = match call.op {
        // These are frequent, or the parts of something that is recorded when it begins.
        SessionOp::Connection(_)
        | SessionOp::Help
        | SessionOp::Standby(StandbyOp::Read | StandbyOp::State)
        | SessionOp::Backup(BackupOp::Read | BackupOp::Status | BackupOp::Indexes) => return None,
        SessionOp::Acl(AclOp::SetUser | AclOp::DelUser | AclOp::Load | AclOp::Save)
        | SessionOp::Backup(BackupOp::Start | BackupOp::Done)
        | SessionOp::Client(
            ClientOp::Kill | ClientOp::Pause | ClientOp::Unpause | ClientOp::Unblock,
        )
        | SessionOp::Config(ConfigOp::Set | ConfigOp::ResetStat | ConfigOp::Rewrite)
        | SessionOp::Function(
            FunctionOp::Load
            | FunctionOp::Delete
            | FunctionOp::Flush
            | FunctionOp::Restore
            | FunctionOp::Kill,
        )
        | SessionOp::HotKeys(HotKeysOp::Start | HotKeysOp::Stop | HotKeysOp::Reset)
        | SessionOp::Latency(LatencyOp::Reset)
        | SessionOp::Memory(MemoryOp::Purge)
        | SessionOp::Save(SaveOp::Save | SaveOp::BgSave | SaveOp::BgRewriteAof)
        | SessionOp::Script(ScriptOp::Flush | ScriptOp::Kill)
        | SessionOp::Shutdown
        | SessionOp::Slowlog(SlowlogOp::Reset) => true,
        SessionOp::Acl(AclOp::Log) => call.args.get(2).eq_ignore_ascii_case(b"reset"),
        SessionOp::Crabcache(CrabcacheOp::Status | CrabcacheOp::Plan) => false,
        SessionOp::Crabcache(CrabcacheOp::Settings) => call.args.len() > 3,
        SessionOp::Standby(StandbyOp::Status) => false,
        SessionOp::Crabcache(_) | SessionOp::Standby(_) => true,
        SessionOp::Search(_) => return call.spec.is_write().then_some(Kind::Change),
        SessionOp::Debug => is_sub("workers") && call.args.len() > 2,
        SessionOp::Message(MessageOp::Monitor) | SessionOp::Migrate => false,
        // Sentinel clients ask for the primary whenever they connect.
        SessionOp::Sentinel => return is_sub("failover").then_some(Kind::Change),
        _ => return call.spec.flags.contains(Flag::Admin).then_some(Kind::Read),
    };
    Some(if changes { Kind::Change } else { Kind::Read })
}

impl Server {
    /// Records a login or an action of the dashboard. `command` must contain no secret; `outcome`
    /// is [`OK`] or the error. Use [`Kind::Login`] for a successful login, and [`Kind::Denial`] for
    /// a failed one or a missing permission. A [`Kind::Change`] is written before this returns.
    pub fn audit_dashboard(
        &self,
        kind: Kind,
        (user, address): (&str, SocketAddr),
        command: &str,
        outcome: &str,
    ) {
        self.shared.record(&Event {
            kind,
            user: Some(if kind == Kind::Denial { self.known_name(user.as_bytes()) } else { user }),
            address: Some(address),
            via: Via::Dashboard,
            request_id: None,
            command,
            object: None,
            outcome,
        });
    }

    /// Executes a command and records it.
    #[cold]
    pub(super) fn run_audited(
        &self,
        kind: Kind,
        call: &Call<'_>,
        session: &mut Session,
        out: &mut Answer<'_>,
    ) -> Option<Pause> {
        let last = session.client.last_command().and_then(|id| spec::by_id(id).session_op());
        let via = match last {
            _ if call.may_wait => Via::Resp,
            Some(SessionOp::Run(_)) => Via::Script,
            _ => Via::Transaction,
        };
        let command = command_text(redacted(call.spec, call.args));
        let mut audited = Audited::new(&self.shared, session, (kind, via), command);
        audited.has_secrets = redacted(call.spec, call.args).any(|word| word == REDACTED);
        audited.ends_node = call.op == SessionOp::Shutdown;
        let mut pause = None;
        let reply = out.capture(|out| pause = self.execute(call, session, out));
        match pause {
            Some(Pause::Reply) if call.may_wait || delays_exec(call.op) => {
                audited.end_later(session)
            }
            Some(Pause::Reply) => audited.end(WOULD_WAIT),
            _ => audited.end(outcome_of(&reply)),
        }
        out.pass_on(&reply);
        pause
    }

    /// Records AUTH, or HELLO with AUTH.
    pub(super) fn audit_login(
        &self,
        call: &Call<'_>,
        name: &[u8],
        session: &Session,
        outcome: &str,
    ) {
        self.shared.record(&Event {
            kind: if outcome == OK { Kind::Login } else { Kind::Denial },
            user: Some(self.known_name(name)),
            address: Some(session.client.peer),
            via: Via::Resp,
            request_id: session.client.request_id().as_deref(),
            command: &audited_name(call.spec),
            object: None,
            outcome,
        });
    }

    /// Records a command that the session's user may not run.
    pub(super) fn audit_denial(&self, denied: &Denied<'_>, session: &Session) {
        let Some(user) = session.client.user() else { return };
        let object = denied.denial.object();
        self.shared.record(&Event {
            kind: Kind::Denial,
            user: Some(user.name()),
            // A script that another node has forwarded has no client here.
            address: Some(session.client.peer).filter(|peer| !peer.ip().is_unspecified()),
            via: match denied.context {
                Context::TopLevel => Via::Resp,
                Context::Multi => Via::Transaction,
                Context::Lua => Via::Script,
            },
            command: &audited_name(denied.spec),
            object: Some(&object[..]).filter(|object| *object != denied.spec.name),
            outcome: &denied.denial.error(&user),
            request_id: session.client.request_id().as_deref(),
        });
    }

    /// Applies the audit settings of a CONFIG SET. The error is the text of the reply.
    pub(super) fn configure_audit(&self, now: &Config, next: &Config) -> Result<(), String> {
        let path = &next.audit.audit_file;
        let is_log = path.extension().is_some_and(|end| EXTENSIONS.iter().any(|it| end == *it));
        let done = match is_log || path.as_os_str().is_empty() || *path == now.audit.audit_file {
            _ if next.audit == now.audit => Ok(()),
            true => self.shared.audit.configure(&next.audit),
            false => Err("the name must end in .log, .jsonl or .json".into()),
        };
        done.map_err(|reason| {
            format!(
                "ERR CONFIG SET failed (possibly related to argument 'guard.audit_file') - {reason}"
            )
        })
    }

    fn known_name<'n>(&self, name: &'n [u8]) -> &'n str {
        let exists = self.shared.acl.users().by_name(name).is_some();
        str::from_utf8(name).ok().filter(|_| exists).unwrap_or(UNKNOWN_USER)
    }
}
