//! STANDBY: parses the commands of operators and of the other cluster, and answers the latter.

mod operations;
mod status;
mod switchover;

use super::Operator;
use super::admin_cluster::NO_CLUSTER;
use crate::dispatch::{Answer, ClusterView, encoded};
use crate::limits::standby::ROLE_WAIT_MS_MAX;
use crate::standby::{PeerRequest, Reader, explain};
use crate::worker::{Pause, Session};
use cluster::database::DatabaseSet;
use cluster::standby::wire::Request;
use cluster::standby::{Change, LINK_VERSION, Side};
use crabcache_common::clock;
use crabcache_common::vitals::Later;
use crabcache_protocol::command::Args;
use crabcache_protocol::command::parse::number;
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::session::StandbyOp;
use crabcache_tools::limits::operators::{SWITCHOVER_MS, SWITCHOVER_MS_MAX, SWITCHOVER_MS_MIN};
use operations::Pair;
use serde_json::json;

const INVALID: &str = "invalid request from the other cluster";

/// A reply, or an error without its code.
type Reply = Later<Result<Vec<u8>, String>>;

impl Operator {
    /// Executes a subcommand of STANDBY; `args` exclude both names.
    pub(super) fn standby_command(
        &self,
        op: StandbyOp,
        args: Args<'_>,
        session: &mut Session,
        out: &mut Answer<'_>,
    ) -> Option<Pause> {
        let Some(standby) = self.server.standby.get() else {
            out.error(if self.server.is_cluster_enabled {
                super::cluster::STARTING
            } else {
                NO_CLUSTER
            });
            return None;
        };
        let pair = Pair { standby: standby.clone(), peers: self.server.peers() };
        let reply = match op {
            StandbyOp::State | StandbyOp::Change | StandbyOp::Read => {
                of_peer(pair, op, args, session)
            }
            _ => of_operator(pair, op, args),
        };
        let (reply, version) = match reply {
            Ok(reply) => (reply, session.version),
            Err(error) => {
                out.error(&format!("ERR {}", error.strip_prefix("ERR ").unwrap_or(&error)));
                return None;
            }
        };
        session.answer_later(async move {
            let reply = reply.await;
            encoded(version, |out| match reply {
                Ok(bytes) => out.bulk(&bytes),
                Err(error) => out.error(&format!("ERR {error}")),
            })
        });
        Some(Pause::Reply)
    }
}

/// The options of all commands of operators.
struct Options {
    discards: bool,
    accepts_loss: bool,
    flush: DatabaseSet,
    timeout_ms: u64,
}

impl Options {
    fn parse(op: StandbyOp, args: Args<'_>) -> Result<Options, String> {
        let (discards, accepts_loss, flush) = Default::default();
        let mut options = Options { discards, accepts_loss, flush, timeout_ms: SWITCHOVER_MS };
        let mut words = args.iter();
        while let Some(word) = words.next() {
            match (op, &word.to_ascii_lowercase()[..]) {
                (StandbyOp::Follow, b"discard") => options.discards = true,
                (StandbyOp::Promote | StandbyOp::Switchover, b"accept-data-loss") => {
                    options.accepts_loss = true
                }
                (StandbyOp::Promote, b"flush") => {
                    let text = str::from_utf8(words.next().ok_or(errors::SYNTAX)?).ok();
                    let expected = "FLUSH expects database numbers from 0 to 16, such as 0,3";
                    options.flush = text.and_then(DatabaseSet::parse).ok_or(expected)?;
                }
                (StandbyOp::Switchover, b"timeout") => {
                    let millis = number::integer(words.next().ok_or(errors::SYNTAX)?);
                    let millis = millis.and_then(|millis| u64::try_from(millis).ok());
                    let (min, max) = (SWITCHOVER_MS_MIN, SWITCHOVER_MS_MAX);
                    options.timeout_ms = millis.filter(|it| (min..=max).contains(it)).ok_or(
                        format!("the timeout must be from {} to {} s", min / 1000, max / 1000),
                    )?;
                }
                _ => return Err(errors::SYNTAX.into()),
            }
        }
        Ok(options)
    }
}

fn of_operator(pair: Pair, op: StandbyOp, args: Args<'_>) -> Result<Reply, String> {
    let options = Options::parse(op, args)?;
    Ok(Box::pin(async move {
        let reply = match op {
            StandbyOp::Follow => pair.follow(options.discards).await,
            StandbyOp::Switchover => {
                pair.switchover(options.timeout_ms, options.accepts_loss).await
            }
            StandbyOp::Promote => pair.promote(options.accepts_loss, options.flush).await,
            StandbyOp::Detach => pair.detach().await,
            _ => pair.status().await,
        };
        reply.map(|value| value.to_string().into_bytes())
    }))
}

fn of_peer(pair: Pair, op: StandbyOp, args: Args<'_>, session: &Session) -> Result<Reply, String> {
    if number::integer(args.get(0)) != Some(LINK_VERSION.into()) {
        return Err(format!(
            "incompatible versions: this cluster links with version {LINK_VERSION}; run the same \
             release on both clusters"
        ));
    }
    match op {
        StandbyOp::State => {
            let state = pair.standby.describe(&*pair.view()?, session.entrance, args.get(1));
            let mut state = state.ok_or("there is no cluster yet")?;
            let has_summary = args.get(2).eq_ignore_ascii_case(b"summary");
            Ok(Box::pin(async move {
                if has_summary {
                    state.summary = Some(pair.summary(&*pair.view()?, &pair.reports(None).await));
                }
                Ok(json!(state).to_string().into_bytes())
            }))
        }
        StandbyOp::Change => {
            let request = serde_json::from_slice(args.get(1)).map_err(|_| INVALID)?;
            Ok(Box::pin(async move { change(&pair, request).await }))
        }
        // The standby only checks that its user may read.
        _ if args.get(1).is_empty() => Ok(Box::pin(async { Ok(Vec::new()) })),
        _ => {
            let reader: Reader = serde_json::from_slice(args.get(1)).map_err(|_| INVALID)?;
            reader.check_version()?;
            let (request, client) =
                (Request::decode(args.get(2)).ok_or(INVALID)?, session.client.clone());
            let read = move || pair.standby.read(&client, &reader, &request).map_err(String::from);
            Ok(Box::pin(async move {
                tokio::task::spawn_blocking(read).await.map_err(|error| error.to_string())?
            }))
        }
    }
}

/// Changes this cluster's role as its peer requests, and returns its new state.
async fn change(pair: &Pair, request: PeerRequest) -> Result<Vec<u8>, String> {
    let mut own = side_of(&*pair.view()?)?;
    match request.change {
        Change::Attach { .. } => {
            own = own.replacing_peer(pair.standby.responder(), &request.standby)
        }
        // Without these, nothing would end a switchover that the standby abandons.
        Change::Drain { timeout_ms, .. } if timeout_ms > SWITCHOVER_MS_MAX => {
            return Err(INVALID.into());
        }
        Change::Drain { .. } if !pair.standby.is_configured() => {
            return Err("a switchover needs standby.peer on the active cluster's nodes too".into());
        }
        // As a standby, this cluster would empty each group that has no seal.
        Change::Yield(id) if own.pairing.role.switchover() == Some(id) => {
            pair.until_sealed(id, clock::boot_millis() + ROLE_WAIT_MS_MAX).await?;
        }
        Change::Observe => pair.standby.note_reported_state(request.standby),
        Change::Drain { .. } | Change::Yield(_) | Change::Resume(_) => {}
    }
    let pairing = own.change(&request.standby, request.change).map_err(explain)?;
    if pairing != own.pairing {
        pair.standby.commit(pairing).await?;
        pair.until_known(pairing).await;
    }
    Ok(json!(Side { pairing, ..own }).to_string().into_bytes())
}

fn side_of(view: &ClusterView) -> Result<Side, String> {
    view.state().side().ok_or_else(|| "there is no cluster yet".into())
}
