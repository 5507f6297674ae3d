//! The rights of a stream's user. A stream has no connection to a worker that could enforce them.

use crate::api::auth::login_required;
use crate::api::problem::Problem;
use crate::api::reply::Commands;
use crate::api::request::Request;
use crate::worker::Shared;
use axum::http::StatusCode;
use bytes::Bytes;
use cluster::database::{Database, Numbering};
use crabcache_common::acl::{self, User, UserId};
use crabcache_protocol::command::spec::{self, CommandId};
use crabcache_protocol::command::{Arg, Args};
use std::sync::Arc;

const PUBLISH: CommandId = spec::id_of("publish");
const SUBSCRIBE: CommandId = spec::id_of("subscribe");

/// The right of a user to keep its stream.
pub(super) struct Access {
    shared: Arc<Shared>,
    user: UserId,
    /// The generation of the users that last allowed the stream.
    generation: Option<u64>,
}

impl Access {
    pub(super) fn new(
        shared: Arc<Shared>,
        user: UserId,
        channels: &[Bytes],
    ) -> Result<Access, Problem> {
        let mut access = Access { shared, user, generation: None };
        access.holds(channels.iter()).then_some(access).ok_or_else(|| {
            Problem::new(StatusCode::FORBIDDEN, "NOPERM", "No permissions to access a channel")
        })
    }

    /// Whether the user is still enabled and may subscribe to the stream's channels.
    pub(super) fn holds<'a>(&mut self, mut channels: impl Iterator<Item = &'a Bytes>) -> bool {
        let generation = Some(self.shared.acl.generation());
        if self.generation != generation {
            let Some(user) = self.shared.acl.user(self.user).filter(|it| it.is_on()) else {
                return false;
            };
            if !channels.all(|name| allows(&user, SUBSCRIBE, std::slice::from_ref(name))) {
                return false;
            }
            self.generation = generation;
        }
        true
    }
}

/// Fails if the user has lost a credential since it logged in. Call it after registering a stream
/// or ticket, which an earlier revocation could not find.
pub(super) fn check_login(shared: &Shared, user: &User) -> Result<(), Problem> {
    let is_valid = shared.acl.user(user.id()).is_some_and(|now| now.accepts_logins_of(user));
    is_valid.then_some(()).ok_or_else(|| login_required("the user's credentials have changed"))
}

pub(super) fn may_publish(user: &User, channel: &Bytes) -> bool {
    allows(user, PUBLISH, &[channel.clone(), Bytes::new()])
}

fn allows(user: &User, command: CommandId, arguments: &[Bytes]) -> bool {
    let spec = spec::by_id(command);
    let words =
        [Bytes::from_static(spec.name.as_bytes())].into_iter().chain(arguments.iter().cloned());
    let words: Vec<Arg> = words.map(Arg::Shared).collect();
    let (database, numbering) = (Database::SPREAD, Numbering::default());
    let args = Args::new(&[], &words);
    user.check(&acl::Request { spec, args, command: None, database, numbering }).is_ok()
}

/// Logs the client in and subscribes it to the channels for a moment, so that rate limits apply and
/// denials are logged as for any client. Returns its user.
pub(super) async fn try_subscribe(
    request: &mut Request,
    channels: &[Bytes],
) -> Result<Arc<User>, Problem> {
    let user = request.log_in().await?;
    // A command for each channel has one reply, whether it fails or not.
    let mut commands = Commands::default();
    channels.iter().for_each(|name| commands.push(&[b"SUBSCRIBE", name]));
    commands.push(&[b"RESET"]);
    let mut replies = request.execute(&commands).await?;
    request.disconnect();
    // Messages among the replies can hide a denial, which `Access` then finds.
    channels.iter().try_for_each(|_| replies.next_ok().map(drop))?;
    Ok(user)
}
