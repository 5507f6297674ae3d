//! Parses the subcommands of SENTINEL, and writes their replies. Pure.

use super::directory::Directory;
use super::instances::{Instance, write_info_cache};
use cluster::node::NodeId;
use crabcache_common::config::Master;
use crabcache_protocol::command::Args;
use crabcache_protocol::command::reply::ReplyWriter;

const NO_SUCH_MASTER: &str = "ERR No such master with that name";
const NO_LISTENER: &str = "ERR no node that is up has a listener for this master: see \
    server.standalone_port";
const HELP: &[&str] = &[
    "SENTINEL <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "CKQUORUM <master-name>",
    "    Check that this node is in contact with a majority of the cluster.",
    "GET-MASTER-ADDR-BY-NAME <master-name>",
    "    Return the host and port of the master with that name.",
    "GET-PRIMARY-ADDR-BY-NAME <master-name>",
    "    Another name for GET-MASTER-ADDR-BY-NAME.",
    "INFO-CACHE [<master-name> ...]",
    "    Return the roles of masters and their replicas in the form of INFO.",
    "MASTER <master-name>",
    "    Show the state of the specified master.",
    "MASTERS",
    "    Show the state of all masters in sentinel.masters.",
    "MYID",
    "    Return the ID of this node.",
    "PRIMARIES",
    "    Another name for MASTERS.",
    "PRIMARY <master-name>",
    "    Another name for MASTER.",
    "REPLICAS <master-name>",
    "    Show the replicas of the master, if its listener has the option replicated.",
    "SENTINELS <master-name>",
    "    Show the Sentinel ports of the other nodes.",
    "HELP",
    "    Print this help.",
];

/// A subcommand of SENTINEL.
#[derive(Clone, Debug)]
pub(super) enum Query {
    /// GET-MASTER-ADDR-BY-NAME; `None` if the name is unknown.
    Address(Option<Master>),
    Masters(Vec<Master>),
    Master(Master),
    Sentinels,
    Replicas(Master),
    InfoCache(Vec<Master>),
    Quorum,
    MyId,
    Help,
}

impl Query {
    /// Parses the arguments after SENTINEL. The error is the text of the reply.
    pub(super) fn parse(args: Args<'_>, masters: &[Master]) -> Result<Query, String> {
        let word = args.get(0);
        let name = String::from_utf8_lossy(word.get(..32).unwrap_or(word)).to_ascii_lowercase();
        let named = masters.iter().find(|master| master.name.as_bytes() == args.get(1)).cloned();
        let (len, query) = match name.as_str() {
            _ if args.is_empty() => {
                return Err("ERR wrong number of arguments for 'sentinel' command".into());
            }
            "get-master-addr-by-name" | "get-primary-addr-by-name" => {
                (2, Some(Query::Address(named)))
            }
            "masters" | "primaries" => (1, Some(Query::Masters(masters.to_vec()))),
            "master" | "primary" => (2, named.map(Query::Master)),
            "sentinels" => (2, named.map(|_| Query::Sentinels)),
            "replicas" | "slaves" => (2, named.map(Query::Replicas)),
            "info-cache" => {
                let is_named = |master: &&Master| {
                    args.len() == 1 || args.from(1).iter().any(|it| it == master.name.as_bytes())
                };
                let named = masters.iter().filter(is_named).cloned().collect();
                (args.len(), Some(Query::InfoCache(named)))
            }
            "ckquorum" => (2, named.map(|_| Query::Quorum)),
            "myid" => (1, Some(Query::MyId)),
            "help" => (1, Some(Query::Help)),
            "failover" => return Err(unsupported(&name, "use `crabcache cluster move --db`")),
            "monitor" | "remove" | "set" | "reset" | "config" | "flushconfig" => {
                return Err(unsupported(&name, "the setting sentinel.masters lists the masters"));
            }
            _ => {
                let name = name.escape_debug();
                return Err(format!("ERR unknown subcommand '{name}'. Try SENTINEL HELP."));
            }
        };
        if args.len() != len {
            return Err(format!("ERR wrong number of arguments for 'sentinel|{name}' command"));
        }
        query.ok_or_else(|| NO_SUCH_MASTER.into())
    }

    /// The masters whose addresses are in the reply.
    pub(super) fn masters(&self) -> &[Master] {
        match self {
            Query::Address(master) => master.as_slice(),
            Query::Masters(masters) | Query::InfoCache(masters) => masters,
            Query::Master(master) | Query::Replicas(master) => std::slice::from_ref(master),
            Query::Sentinels | Query::Quorum | Query::MyId | Query::Help => &[],
        }
    }

    /// Writes the reply of node `me`, which has a lease.
    pub(super) fn reply(&self, directory: &Directory<'_>, me: NodeId, out: &mut dyn ReplyWriter) {
        let locate = |master: &Master| directory.master(master.database);
        match self {
            Query::Address(None) => out.null_array(),
            Query::Address(Some(master)) => {
                let Some((_, address)) = locate(master) else { return out.error(NO_LISTENER) };
                out.array(2);
                out.bulk(address.host.as_bytes());
                out.bulk(address.port.to_string().as_bytes());
            }
            Query::Masters(masters) => {
                let found: Vec<_> = masters.iter().filter_map(|m| Some((m, locate(m)?))).collect();
                out.array(found.len());
                for (master, at) in found {
                    Instance::master(directory, master, at).write(out);
                }
            }
            Query::Master(master) => match locate(master) {
                Some(at) => Instance::master(directory, master, at).write(out),
                None => out.error(NO_LISTENER),
            },
            Query::Sentinels => {
                let others = directory.other_sentinels();
                out.array(others.len());
                others.into_iter().for_each(|at| Instance::sentinel(directory, at).write(out));
            }
            Query::Replicas(master) => {
                let Some(primary) = locate(master) else { return out.array(0) };
                let replicas = directory.replicas(master.database);
                out.array(replicas.len());
                for at in replicas {
                    Instance::replica(directory, master, primary, at).write(out);
                }
            }
            Query::InfoCache(masters) => {
                out.array(2 * masters.len());
                masters.iter().for_each(|master| write_info_cache(directory, master, out));
            }
            Query::Quorum => {
                let others = directory.other_sentinels();
                let usable = 1 + others.iter().filter(|(node, _)| directory.is_up(*node)).count();
                out.simple(&format!(
                    "OK {usable} usable Sentinels. Quorum and failover authorization can be reached"
                ));
            }
            Query::MyId => out.bulk(me.to_string().as_bytes()),
            Query::Help => {
                out.array(HELP.len());
                HELP.iter().for_each(|line| out.simple(line));
            }
        }
    }
}

fn unsupported(name: &str, instead: &str) -> String {
    format!("ERR SENTINEL {} is not supported: {instead}", name.to_ascii_uppercase())
}
