//! The Sentinel port: tells clients which node to connect to, from this node's view of the cluster.
//! Decides no failover. `dispatch` keeps all other commands away from this port.

mod connection;
mod directory;
mod events;
mod instances;
mod replies;

use super::Server;
use super::peers::Peers;
use crate::dispatch::{Answer, ClusterView, Entrance, encoded};
use crate::limits::{SENTINEL_CONFIRM_MS_MAX, SENTINEL_LOOK_MS, SENTINEL_SUBSCRIPTIONS_BYTES_MAX};
use crate::messages::{Channels, Kind};
use crate::worker::{Pause, Session, Shared};
use cluster::database::Database;
use cluster::node::NodeId;
use crabcache_common::config::{Config, Master};
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::reply::errors::NO_LEASE;
use crabcache_protocol::command::{Args, Value, parse};
use directory::Directory;
use events::Announced;
use futures_util::future::join_all;
use replies::Query;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// What the Sentinel listeners of a node share.
pub(super) struct Sentinels {
    masters: Vec<Master>,
    /// The subscriptions of each Sentinel listener, by its index. They are apart from the node's
    /// channels and from each other, because each listener reports addresses of its own.
    channels: BTreeMap<u8, Arc<Channels>>,
}

impl Sentinels {
    pub(super) fn new(config: &Config, entrances: &[Entrance]) -> Sentinels {
        let listeners = (0..).zip(entrances).filter(|(_, entrance)| entrance.is_sentinel);
        let new = || Arc::new(Channels::new(SENTINEL_SUBSCRIPTIONS_BYTES_MAX, Arc::default()));
        let channels = listeners.map(|(index, _)| (index, new())).collect();
        Sentinels { masters: config.sentinel.masters.clone(), channels }
    }

    /// The channels of a listener, if it is a Sentinel listener.
    pub(super) fn channels(&self, entrance: u8) -> Option<&Arc<Channels>> {
        self.channels.get(&entrance)
    }

    /// Writes the reply to ROLE.
    fn role(&self, out: &mut Answer<'_>) {
        out.array(2);
        out.bulk(b"sentinel");
        out.array(self.masters.len());
        self.masters.iter().for_each(|master| out.bulk(master.name.as_bytes()));
    }
}

impl Server {
    /// Executes SENTINEL, which exists only on the Sentinel port.
    pub(super) fn sentinel(
        &self,
        args: Args<'_>,
        session: &mut Session,
        out: &mut Answer<'_>,
    ) -> Option<Pause> {
        let query = match session.client.is_sentinel() {
            true => Query::parse(args.from(1), &self.sentinels.masters),
            false => Err(parse::unknown_command(args)),
        };
        let query = query.inspect_err(|text| out.error(text)).ok()?;
        // Without a lease the connection closes instead of getting the error. Every library then
        // asks the next Sentinel, whereas redis-rb passes an error to its application.
        session.client.set_closes_in_outage(true);
        let (peers, entrance, version) = (self.peers(), session.entrance, session.version);
        session.answer_later(async move {
            let databases: BTreeSet<_> = query.masters().iter().map(|one| one.database).collect();
            let confirmed = join_all(databases.iter().map(|one| confirm_primary(&peers, *one)));
            let _ = timeout(Duration::from_millis(SENTINEL_CONFIRM_MS_MAX), confirmed).await;
            let shared = &peers.shared;
            encoded(version, |out| match shared.views.leased() {
                Some(view) => query.reply(&directory(shared, &view, entrance), view.me(), out),
                None => out.error(NO_LEASE),
            })
        });
        Some(Pause::Reply)
    }

    /// Publishes an event whenever a master or replica changes its address or state. Never blocks.
    pub async fn announce_masters(self: Arc<Server>) {
        let Server { shared, sentinels, .. } = &*self;
        let mut announced: BTreeMap<(u8, &str), Announced> = BTreeMap::new();
        while !sentinels.channels.is_empty() {
            // A node without a lease may be out of date. It reports the difference afterwards.
            let view = shared.views.leased();
            for (view, (entrance, channels)) in view.iter().cycle().zip(&sentinels.channels) {
                let directory = directory(shared, view, *entrance);
                for Master { name, database } in &sentinels.masters {
                    let Some(new) = Announced::of(&directory, *database) else { continue };
                    let old = announced.get(&(*entrance, name.as_str()));
                    for (channel, text) in old.map(|old| new.events(old, name)).unwrap_or_default()
                    {
                        let message = Value::Slice(text.as_bytes());
                        channels.publish(Kind::Channel, channel.as_bytes(), message);
                    }
                    announced.insert((*entrance, name), new);
                }
            }
            shared.views.changed_or_due(SENTINEL_LOOK_MS).await;
        }
    }
}

fn directory<'a>(shared: &'a Shared, view: &'a ClusterView, entrance: u8) -> Directory<'a> {
    Directory::new(view, &shared.entrances[usize::from(entrance)].name)
}

async fn view_changed(shared: &Shared) {
    let _ = timeout(Duration::from_millis(SENTINEL_LOOK_MS), shared.views.changed()).await;
}

/// Waits until a database's primary has replied to this node, if a replica could replace it.
///
/// Clients ask as soon as they lose their connection, which is before the cluster notices that the
/// primary has died. If they got its address, they would fail to connect and back off: Celery for
/// two seconds, several times as long as the failover takes. If they got another node's address,
/// what that forwards to the dead primary would end their connection a second time.
async fn confirm_primary(peers: &Peers, database: Database) {
    let unconfirmed = || -> Option<NodeId> {
        let view = peers.shared.views.leased()?;
        let holders = view.topology().holders(database.group()?);
        let has_successor = holders.replicas.iter().any(|replica| view.is_up(*replica));
        holders.primary.filter(|primary| *primary != view.me() && has_successor)
    };
    while let Some(primary) = unconfirmed() {
        let replaced = async {
            while unconfirmed() == Some(primary) {
                view_changed(&peers.shared).await;
            }
        };
        tokio::select! {
            true = peers.replies(primary.number()) => return,
            () = replaced => {}
        }
    }
}
