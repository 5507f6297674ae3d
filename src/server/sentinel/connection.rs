//! Commands about the connection and the node that differ on the Sentinel port. That port may be
//! open to clients without a token, who must learn nothing about keys or other clients.

use super::directory;
use crate::dispatch::Answer;
use crate::server::client::line;
use crate::server::client_filter::Filter;
use crate::server::deployment::Progress;
use crate::server::facts::{REDIS_VERSION, VERSION};
use crate::server::{Server, info};
use crate::worker::{Call, Session};
use crabcache_common::config::Master;
use crabcache_protocol::command::Args;
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::session::{ClientOp, NodeOp, SessionOp};
use std::fmt::Write;

/// The sections of INFO that have the node's usual text.
const NODE_SECTIONS: [&str; 3] = ["clients", "stats", "cpu"];

impl Server {
    /// Executes a command of a Sentinel client, or returns false if it works as on other ports.
    pub(in crate::server) fn run_on_sentinel_port(
        &self,
        call: &Call<'_>,
        session: &Session,
        out: &mut Answer<'_>,
    ) -> bool {
        let is_any = |words: [&str; 2]| {
            words.iter().any(|word| call.args.get(2).eq_ignore_ascii_case(word.as_bytes()))
        };
        match call.op {
            SessionOp::Node(NodeOp::Info) => {
                out.verbatim(&self.sentinel_info(call.args.from(1), session));
            }
            SessionOp::Node(NodeOp::Role) => self.sentinels.role(out),
            SessionOp::Client(ClientOp::List) => self.sentinel_clients(call, session, out),
            // Libraries send these on every connection. They have no effect here: tracking would
            // reveal key names, and NO-EVICT would exempt the client from limits.
            SessionOp::Client(ClientOp::Tracking | ClientOp::NoEvict) if is_any(["on", "off"]) => {
                out.simple("OK");
            }
            SessionOp::Client(ClientOp::Caching) if is_any(["yes", "no"]) => out.simple("OK"),
            SessionOp::Client(ClientOp::Tracking | ClientOp::NoEvict | ClientOp::Caching) => {
                out.error(errors::SYNTAX);
            }
            _ => return false,
        }
        true
    }

    /// CLIENT LIST, which shows only clients of this node's Sentinel ports.
    fn sentinel_clients(&self, call: &Call<'_>, session: &Session, out: &mut Answer<'_>) {
        let (own, tracking, now) = (&session.client, &self.shared.tracking, call.nanos());
        if !sees_node(session) {
            // Filters are not parsed, since their errors reveal which users exist.
            return out.verbatim(&line(own, tracking, now));
        }
        let filter = match Filter::for_list(call.args.from(2), own.id, &self.shared.acl) {
            Ok(filter) => filter,
            Err(text) => return out.error(&text),
        };
        let mut clients = self.shared.clients.all();
        clients.retain(|client| client.is_sentinel() && filter.selects(client, tracking, now));
        out.verbatim(&clients.iter().map(|client| line(client, tracking, now)).collect::<String>());
    }

    fn sentinel_info(&self, sections: Args<'_>, session: &Session) -> String {
        let is_wanted = |section: &str| {
            let names = [section, "default", "all", "everything"].map(str::as_bytes);
            let is_named = |word: &[u8]| names.iter().any(|name| word.eq_ignore_ascii_case(name));
            sections.is_empty() || sections.iter().any(is_named)
        };
        let (deployment, mut texts) = (self.deployment(session), Vec::new());
        if is_wanted("server") {
            let facts = self.facts();
            let uptime = facts.uptime_seconds();
            texts.push(format!(
                "# Server\r\nredis_version:{REDIS_VERSION}\r\nredis_mode:sentinel\r\n\
                 server_name:crabcache\r\ncrabcache_version:{VERSION}\r\nrun_id:{}\r\n\
                 tcp_port:{}\r\nuptime_in_seconds:{uptime}\r\nuptime_in_days:{}\r\n",
                facts.run_id,
                deployment.port,
                uptime / 86_400
            ));
        }
        let of_node: Vec<_> = NODE_SECTIONS.into_iter().filter(|name| is_wanted(name)).collect();
        if !of_node.is_empty() && sees_node(session) {
            let reading =
                self.info_reading(&deployment, of_node.iter().map(|name| name.as_bytes()));
            let report = info::Report {
                reading: &reading,
                deployment: &deployment,
                progress: &Progress::default(),
            };
            texts.push(info::render(&report, of_node.into_iter().map(str::as_bytes)));
        }
        if is_wanted("sentinel") {
            texts.push(self.sentinel_section(session.entrance));
        }
        texts.join("\r\n")
    }

    fn sentinel_section(&self, entrance: u8) -> String {
        let masters = &self.sentinels.masters;
        let mut text = format!(
            "# Sentinel\r\nsentinel_masters:{}\r\nsentinel_tilt:0\r\n\
             sentinel_tilt_since_seconds:-1\r\nsentinel_running_scripts:0\r\n\
             sentinel_scripts_queue_length:0\r\nsentinel_simulate_failure_flags:0\r\n",
            masters.len()
        );
        let Some(view) = self.shared.views.leased() else { return text };
        let directory = directory(&self.shared, &view, entrance);
        let sentinels = 1 + directory.other_sentinels().len();
        for (i, Master { name, database }) in masters.iter().enumerate() {
            let Some((node, at)) = directory.master(*database) else { continue };
            let status = if directory.is_up(node) { "ok" } else { "sdown" };
            let _ = write!(
                text,
                "master{i}:name={name},status={status},address={}:{},slaves={},\
                 sentinels={sentinels}\r\n",
                at.host,
                at.port,
                directory.replicas(*database).len()
            );
        }
        text
    }
}

/// Whether a client may see the node's statistics and its other Sentinel clients. Users' rules do
/// not apply on this port, so the client must be logged in as a user with all rights.
fn sees_node(session: &Session) -> bool {
    session.authenticated && session.client.user().is_none_or(|user| user.is_unrestricted())
}
