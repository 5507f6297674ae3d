//! The entry point for the dashboard's requests: checks the user's current permissions and passes
//! each request on.

use super::super::Operator;
use super::actions::ACTIONS;
use super::browse::Browse;
use super::login::{Viewer, login_required};
use super::text::key_name;
use crate::audit::Kind;
use crate::server::insight;
use cluster::database::{Database, Numbering, PINNED_DATABASES};
use crabcache_common::acl::{self, User, UserId, category_members};
use crabcache_common::vitals::{Board, Later, Question, Refusal, Reply, Request, Visitor};
use crabcache_protocol::command::spec::{self, Spec};
use crabcache_protocol::command::{Arg, Args};
use serde::de::DeserializeOwned;
use serde_json::json;
use std::sync::{Arc, LazyLock};

const INSIGHT: &str = "crabcache|insight";

/// Parts of the page other than actions, and the commands that a user needs for them.
const FEATURES: [(&str, &str); 5] = [
    ("users", "acl|getuser"),
    ("audit", "acl|log"),
    ("value", "get"),
    ("scan", INSIGHT),
    ("indexes", "ft.info"),
];

/// The commands that every user of the dashboard needs. Only the Insight page needs [`INSIGHT`].
static OBSERVE: LazyLock<Vec<&'static Spec>> = LazyLock::new(|| {
    category_members(b"observe").into_iter().flatten().filter(|spec| spec.name != INSIGHT).collect()
});

/// The dashboard of a node.
#[derive(Clone)]
pub struct Dashboard(pub Arc<Operator>);

impl Board for Dashboard {
    fn serve(&self, visitor: Visitor, request: Request) -> Later<Reply> {
        let operator = self.0.clone();
        Box::pin(
            async move { serve(operator, visitor, request).await.unwrap_or_else(|reply| reply) },
        )
    }

    fn is_open(&self) -> bool {
        self.0.shared.acl.is_open()
    }
}

async fn serve(
    operator: Arc<Operator>,
    visitor: Visitor,
    request: Request,
) -> Result<Reply, Reply> {
    let viewer = || {
        let viewer = operator.identify(&visitor)?;
        // A visitor who has not tried to log in is asked to, and is not recorded.
        let is_anonymous = !viewer.has_cookie && viewer.user.is_open();
        if is_anonymous && viewer.user.id() == UserId::DEFAULT && lacking(&viewer.user).is_some() {
            return Err(login_required());
        }
        operator.check_observes(&viewer).map(|()| viewer)
    };
    match request {
        Request::Login(body) => operator.log_in(&visitor, &body).await,
        Request::Session => Ok(session(&viewer()?)),
        Request::Ask(question) => {
            let viewer = viewer()?;
            match &question {
                Question::Key(name) => operator.check_reads(&viewer, 0, name)?,
                Question::KeyIn(database, name) => {
                    operator.check_reads(&viewer, *database, name)?
                }
                _ => {}
            }
            Ok(operator.answer(question, &viewer.user).await)
        }
        Request::EscapedKey { database, name } => {
            let (viewer, name) = (viewer()?, key_name(&name, true).map_err(invalid)?);
            operator.check_reads(&viewer, database, &name)?;
            Ok(operator.find_key(database, &name, &viewer.user).await)
        }
        Request::Browse { database, pattern, cursor, count } => {
            operator.browse(&viewer()?, Browse { database, pattern, cursor, count }).await
        }
        Request::Indexes => Ok(operator.index_rows(&viewer()?.user).await),
        Request::Cluster => {
            viewer()?;
            Ok(operator.cluster_status().await.map_or_else(Reply::Nothing, Reply::Json))
        }
        Request::Insight { database, refresh } => {
            operator.serve_insight(&viewer()?, insight::Request { database, refresh }).await
        }
        Request::Users => {
            operator.check_command(&viewer()?, Database::SPREAD, &["ACL", "GETUSER", "*"])?;
            Ok(operator.user_rows().await)
        }
        Request::Audit => {
            let viewer = viewer()?;
            operator.check_command(&viewer, Database::SPREAD, &["ACL", "LOG"])?;
            Ok(operator.audit_rows(&viewer.user).await)
        }
        Request::Value(body) => operator.reveal(&viewer()?, parse(&body)?).await,
        Request::Plan(body) => operator.plan_action(&viewer()?, &parse(&body)?).await,
        Request::Act(body) => {
            let (viewer, action) = (viewer()?, parse(&body)?);
            // A task of its own completes and records the action even if the browser disconnects.
            let task = tokio::spawn(async move { operator.perform_action(viewer, &action).await });
            task.await
                .map_err(|_| Reply::Refused(Refusal::Conflict, "the node is stopping".into()))?
        }
    }
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Reply> {
    serde_json::from_slice(body).map_err(|error| invalid(format!("invalid request: {error}")))
}

pub(super) fn invalid(reason: impl Into<String>) -> Reply {
    Reply::Refused(Refusal::Invalid, reason.into())
}

/// Finds a command, with the reason if the user may not run it; `None` for an unknown command.
fn judge(
    user: &User,
    database: Database,
    words: &[impl AsRef<[u8]>],
) -> Option<(&'static Spec, Option<String>)> {
    let list = Vec::from_iter(words.iter().map(|it| Arg::Shared(it.as_ref().to_vec().into())));
    let args = Args::new(&[], &list);
    let command = spec::lookup(args.get(0))?;
    let spec = spec::subcommand(command, args.get(1)).unwrap_or(command);
    let request =
        acl::Request { spec, args, command: None, database, numbering: Numbering::default() };
    Some((spec, user.check(&request).err().map(|denial| denial.explain(user))))
}

/// Whether a user may run a command. Unlike `check_command`, this records no denial.
pub(super) fn permits(user: &User, database: Database, words: &[impl AsRef<[u8]>]) -> bool {
    judge(user, database, words).is_some_and(|(_, denial)| denial.is_none())
}

/// A command of `@observe` that a user may not run.
fn lacking(user: &User) -> Option<&'static str> {
    OBSERVE.iter().find(|spec| !user.may_run(spec.id)).map(|spec| spec.name)
}

fn may_run(user: &User, command: &str) -> bool {
    spec::lookup_full(command.as_bytes()).is_some_and(|spec| user.may_run(spec.id))
}

/// The user's name, and the buttons and pages to show to it.
fn session(viewer: &Viewer) -> Reply {
    let allowed = ACTIONS.into_iter().chain(FEATURES);
    let allowed = allowed.filter(|(_, command)| may_run(&viewer.user, command));
    let allowed: Vec<&str> = allowed.map(|(name, _)| name).collect();
    let (user, has_cookie) = (viewer.user.name(), viewer.has_cookie);
    Reply::Json(json!({ "user": user, "logged_in": has_cookie, "allowed": allowed }).to_string())
}

impl Operator {
    async fn serve_insight(
        &self,
        viewer: &Viewer,
        request: insight::Request,
    ) -> Result<Reply, Reply> {
        if request.database.is_some_and(|number| number > PINNED_DATABASES) {
            let reason = format!("invalid database: expected 0 to {PINNED_DATABASES}");
            return Err(Reply::Refused(Refusal::Invalid, reason));
        }
        if !may_run(&viewer.user, INSIGHT) {
            let reason = format!("User {} may not run '{INSIGHT}'", viewer.user.name());
            return Err(self.forbid(viewer, "CRABCACHE INSIGHT", reason));
        }
        if request.refresh {
            self.check_command(viewer, Database::SPREAD, &["CRABCACHE", "INSIGHT", "REFRESH"])?;
        }
        Ok(Reply::Json(self.insight(request, &viewer.user).await))
    }

    /// Checks that the user may run all commands of `@observe`.
    pub(super) fn check_observes(&self, viewer: &Viewer) -> Result<(), Reply> {
        let Some(command) = lacking(&viewer.user) else { return Ok(()) };
        let name = viewer.user.name();
        let reason =
            format!("the dashboard requires +@observe, but {name} may not run '{command}'");
        Err(self.forbid(viewer, "VIEW", reason))
    }

    fn check_reads(&self, viewer: &Viewer, database: u8, key: &[u8]) -> Result<(), Reply> {
        // A database that does not exist gets its own error later.
        if Database::new(database).is_none_or(|it| viewer.user.may_read(Some(it), key)) {
            return Ok(());
        }
        let name = viewer.user.name();
        let reason =
            format!("User {name} has no permissions to read this key in database {database}");
        Err(self.forbid(viewer, "LOOKUP", reason))
    }

    /// Checks that the user may run the command that a request stands for.
    pub(super) fn check_command(
        &self,
        viewer: &Viewer,
        database: Database,
        words: &[impl AsRef<[u8]>],
    ) -> Result<&'static Spec, Reply> {
        let judged = judge(&viewer.user, database, words);
        let (spec, denial) = judged.ok_or_else(|| invalid("unknown command"))?;
        let Some(reason) = denial else { return Ok(spec) };
        Err(self.forbid(viewer, &spec.name.replace('|', " ").to_uppercase(), reason))
    }

    fn forbid(&self, viewer: &Viewer, command: &str, reason: String) -> Reply {
        self.record(Kind::Denial, viewer, command, &format!("NOPERM {reason}"));
        Reply::Refused(Refusal::Forbidden, reason)
    }
}
