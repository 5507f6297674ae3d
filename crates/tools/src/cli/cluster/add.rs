//! `crabcache cluster add`: creates certificate, token and settings for a new node, prints how to
//! start it, and waits until it has its share.

use super::change::{say, until_balanced};
use super::deploy::{Deploy, scp};
use super::document::{Node, Status};
use super::node_file::{NODE_FILE, NewNode, certified, update};
use super::password::User;
use super::ports::{application_urls, host, is_local};
use super::site::{Site, around};
use super::tls_ca::{SERVER_CERT, TLS_CA_KEY, TlsCa, copy_ca};
use super::wait::{Progress, Watch};
use super::{CallResult, Waiting, inherit, print, refuse, shell_path};
use crate::cli::Settings;
use crate::cli::client::{CallError, Target};
use ::cluster::node::NodeId;
use clap::Args;
use crabcache_common::config::Config;
use crabcache_common::security::{Authority, JoinToken, check_listeners};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Options of `add`.
#[derive(Args, Clone, Debug)]
pub(in crate::cli) struct AddOptions {
    /// Directory of the cluster's certificate authority (ca.crt, ca.key), such as the `ca` that
    /// `init` has written.
    #[arg(long, value_name = "DIR")]
    pub(super) ca: PathBuf,
    /// ID of the new node [default: the next unused one].
    #[arg(long, value_name = "ID")]
    pub(super) node: Option<u64>,
    /// Directory for the node's certificate, configuration and data. After `init --systemd` it is
    /// always beside --ca [default: node-ID].
    #[arg(long, value_name = "DIR")]
    pub(super) out: Option<PathBuf>,
    /// Address for other nodes and clients [default: this machine, if all other nodes run on it].
    #[arg(long, value_name = "HOST", value_parser = host)]
    pub(super) host: Option<String>,
    /// Failure domain of the node, such as a rack.
    #[arg(long, default_value = "", value_name = "ZONE")]
    pub(super) zone: String,
    /// Start the node here, in the foreground, instead of waiting for it.
    #[arg(long, conflicts_with = "deploy")]
    pub(super) start: bool,
    #[command(flatten)]
    pub(super) deploy: Deploy,
    #[command(flatten)]
    pub(super) waiting: Waiting,
    #[command(flatten)]
    pub(super) target: Target,
}

/// Options of `token`.
#[derive(Args, Clone, Debug)]
pub(in crate::cli) struct ForNode {
    /// ID of the node that will join.
    node: u64,
    /// Lifetime of the token in seconds [default: 600].
    #[arg(long, value_name = "SECONDS")]
    seconds: Option<u64>,
    #[command(flatten)]
    target: Target,
}

/// A file in a new node's directory with the ID of the node that it replaces.
pub(super) const REPLACES: &str = "replaces";

impl AddOptions {
    pub(super) fn site(&self) -> Option<Site> {
        Site::open(&around(&self.ca))
    }

    /// The directory of a node if there is no `--out`.
    pub(super) fn default_dir(&self, id: u64) -> PathBuf {
        let parent = self.site().map(|site| site.dir().to_owned());
        parent.unwrap_or_default().join(format!("node-{id}"))
    }
}

pub(super) fn run(options: &AddOptions) -> CallResult {
    let id = prepare(options, &Status::of(&options.target)?, None)?;
    if let Some(site) = options.site() {
        say(&options.target, &site.reminder());
    }
    if options.waiting.no_wait {
        return Ok(());
    }
    let mut watch = Watch::new(&options.target, &options.waiting);
    if options.node.is_none() {
        watch.again = format!("the same command with --node {id}");
    }
    until_joined(&mut watch, id)?;
    until_balanced(&mut watch, &options.target).map(drop)
}

/// Writes the new node's directory unless the node has joined, and deploys it or prints how to
/// start it. Returns its ID.
pub(super) fn prepare(
    options: &AddOptions,
    status: &Status,
    replaces: Option<u64>,
) -> Result<u64, CallError> {
    let authority = Authority::load(&options.ca).map_err(|e| CallError::Other(e.to_string()))?;
    if status.cluster != Some(authority.cluster().to_string()) {
        return Err(CallError::Other(format!(
            "{} belongs to a different cluster than {}",
            options.ca.display(),
            options.target.endpoint()?.address
        )));
    }
    let (id, out, is_its) = which(options, status, &authority)?;
    if let Some(member) = status.node(id) {
        let file = out.join(NODE_FILE);
        if is_its && (member.up || (file.exists() && !options.start)) {
            return again(options, member, &file).map(|()| id);
        }
        if member.up {
            return Err(CallError::Other(format!(
                "node {id} is already in the cluster, and {} has no certificate for it; run \
                 `crabcache cluster rebalance` to wait until it has received its slots",
                out.display()
            )));
        }
    }
    let (mut node, notes) = new_node(options, status, id)?;
    let site = options.site();
    if let Some(site) = &site {
        check_packaged(options, status, &node.host)?;
        // A cluster that is formed again may take its users from any node's file.
        let entry = |user: User| user.password(site.dir()).map(|password| user.entry(&password));
        let users = [entry(User::Admin)?, entry(User::Backup)?, "default off".into()];
        node.set_list("server.users", &users);
    }
    let config = node.config()?;
    if let Some(how) = node.differs(&authority, &out)? {
        let advice = match site.is_some() || replaces.is_some() {
            true => "delete that directory if its node was never started",
            false => "choose another directory with --out DIR",
        };
        return refuse(format!("{} {how}: {advice}", out.display()));
    }
    if status.node(id).is_none() {
        node.token = Some(token(&options.target, node.id, None)?);
    }
    let path = node.write(&authority, &out)?;
    copy_ca(&around(&options.ca), &out)?;
    if let Some(old) = replaces {
        update(&out.join(REPLACES), &format!("{old}\n"))?;
    }
    site.as_ref().map(Site::write).transpose()?;
    launch(options, &told(id, &config, &out, &notes), &path, &notes)?;
    if !options.deploy.is_set() {
        say(&options.target, &start_commands(site, &node.host, &path, &out));
    }
    options.deploy.run([&out]).map(|()| id)
}

/// Refuses what does not fit a cluster of `init --systemd`.
fn check_packaged(options: &AddOptions, status: &Status, host: &str) -> CallResult {
    if options.start || options.out.is_some() {
        return refuse("--start and --out do not apply to a cluster of `init --systemd`");
    }
    match status.nodes.iter().find(|node| node.up && node.host().eq_ignore_ascii_case(host)) {
        Some(Node { id, .. }) => refuse(format!(
            "{host} already runs node {id}: choose another --host, or wait for that node's share \
             with `crabcache cluster rebalance`"
        )),
        None => Ok(()),
    }
}

/// Becomes the node with `--start`, and otherwise prints the summary.
fn launch(options: &AddOptions, summary: &str, path: &Path, notes: &[String]) -> CallResult {
    let obstacle = obstacle(path);
    let program = std::env::current_exe().unwrap_or_else(|_| "crabcache".into());
    if options.start || options.target.json {
        notes.iter().for_each(|note| eprintln!("crabcache: {note}"));
    }
    if options.start {
        if let Some(why) = obstacle {
            return Err(CallError::Other(format!(
                "{why}. The configuration is in {}",
                path.display()
            )));
        }
        let error = Command::new(&program).arg("server").arg("--config").arg(path).exec();
        return Err(CallError::Other(format!("{}: {error}", program.display())));
    }
    say(&options.target, summary);
    if let Some(why) = obstacle {
        say(&options.target, &format!("the node cannot start yet: {why}\n"));
    }
    Ok(())
}

/// ID and folder of the new node, and whether the folder already has its certificate. Without
/// `--node`, the certificate in the folder decides, so that a repeated command means the same node.
fn which(
    options: &AddOptions,
    status: &Status,
    authority: &Authority,
) -> Result<(u64, PathBuf, bool), CallError> {
    let own = |dir: &Path| -> Result<Option<u64>, CallError> {
        let found = certified(dir)?.filter(|name| name.cluster == authority.cluster());
        Ok(found.map(|name| name.node.number()))
    };
    let (gone, expected) = (status.gone.iter().copied(), status.expected.iter().copied());
    let known = status.nodes.iter().map(|node| node.id).chain(gone).chain(expected.clone());
    let next = known.max().unwrap_or(0).saturating_add(1);
    let folder = |id: u64| options.default_dir(id);
    let Some(out) = &options.out else {
        // Continue with a node that was prepared here and has not joined yet. One that has joined
        // is still expected if a repeated command has left an unused token.
        let is_new = |id: &u64| status.node(*id).is_none() && !status.gone.contains(id);
        let begun = || {
            expected
                .clone()
                .filter(is_new)
                .find(|id| own(&folder(*id)).is_ok_and(|of| of == Some(*id)))
        };
        let id = options.node.or_else(begun).unwrap_or(next);
        let out = folder(id);
        let is_its = own(&out)? == Some(id);
        return Ok((id, out, is_its));
    };
    let found = own(out)?;
    let id = options.node.or(found).unwrap_or(next);
    Ok((id, out.clone(), found == Some(id)))
}

/// Reports a node that has joined since the command was first run.
fn again(options: &AddOptions, node: &Node, file: &Path) -> CallResult {
    let id = node.id;
    if options.start {
        return Err(CallError::Other(format!("node {id} is already in the cluster and running")));
    }
    if !options.zone.is_empty() && options.zone != node.zone {
        return Err(CallError::Other(format!(
            "node {id} is already in the cluster, with cluster.zone = {:?}",
            node.zone
        )));
    }
    let state = match node.up {
        true => String::new(),
        false if options.site().is_some() => format!(", but is down on {}", node.host()),
        false => format!(
            ", but is unreachable at {}; start it:  crabcache server --config {}\nif it is \
             running, check cluster.advertise in that file",
            node.control,
            file.display()
        ),
    };
    say(&options.target, &format!("node {id} is already in the cluster{state}"));
    Ok(())
}

/// Waits until the node runs as a member.
pub(super) fn until_joined(watch: &mut Watch<'_>, id: u64) -> Result<Status, CallError> {
    watch.until(|status| {
        match status.node(id).is_some_and(|node| node.up && node.incarnation > 0) {
            true => Progress::Done,
            false => Progress::At(format!(
                "waiting for node {id} to start; Ctrl-C stops waiting, not the node"
            )),
        }
    })
}

/// Creates a token for a new node and registers it with the cluster, which receives only its
/// SHA-256.
pub(in crate::cli) fn token(
    target: &Target,
    node: NodeId,
    seconds: Option<u64>,
) -> Result<JoinToken, CallError> {
    let token = JoinToken::new().map_err(|error| CallError::Other(error.to_string()))?;
    let (hash, node) = (token.hash_text(), node.number().to_string());
    let seconds = seconds.map(|seconds| seconds.to_string());
    let words = ["TOKEN", &hash, &node].into_iter().chain(seconds.as_deref());
    target.ask(&words.collect::<Vec<&str>>())?;
    Ok(token)
}

/// Prints a token for a node whose settings are made elsewhere.
pub(super) fn print_token(options: &ForNode) -> CallResult {
    let wrong = || CallError::Other("node IDs start at 1".into());
    let node = NodeId::new(options.node).ok_or_else(wrong)?;
    let token = token(&options.target, node, options.seconds)?;
    let json = serde_json::json!({ "node": options.node, "token": token.expose() });
    let text = if options.target.json { json.to_string() } else { token.expose().to_owned() };
    print(&format!("{text}\n"));
    Ok(())
}

/// A node that is configured like the target, and notes for the operator about its settings.
fn new_node(
    options: &AddOptions,
    status: &Status,
    number: u64,
) -> Result<(NewNode, Vec<String>), CallError> {
    let wrong = || CallError::Other("node IDs start at 1".into());
    let id = NodeId::new(number).ok_or_else(wrong)?;
    let (host, is_packaged) = (options.host.as_deref(), options.site().is_some());
    let (mut node, mut notes) = inherit::new_node(&options.target, status, id, host, is_packaged)?;
    if !options.zone.is_empty() {
        node.set("cluster.zone", &options.zone);
    } else if node.get("cluster.require_zone").is_some() {
        let reason = "the other nodes have cluster.require_zone: pass --zone ZONE";
        return Err(CallError::Other(reason.into()));
    }
    let Some(cert) = node.get("tls.cert").map(str::to_owned) else { return Ok((node, notes)) };
    let port = node.get("tls.port").map_or(String::new(), |port| format!(" on port {port}"));
    let host = node.host.clone();
    // A certificate with another name is the operator's own, which clients may trust instead.
    match TlsCa::load(&options.ca)?.filter(|_| Path::new(&cert).ends_with(SERVER_CERT)) {
        Some(ca) => {
            node.issue_server_certificate(&ca)?;
            notes.push(format!("TLS{port} uses a certificate for {host}, signed by {TLS_CA_KEY}"));
        }
        None => notes.push(format!(
            "TLS{port} uses the same paths as the other nodes: {cert} must be valid for {host}"
        )),
    }
    notes.extend(node.get("tls.ca").map(|path| format!("tls.ca is {path}, which the node needs")));
    Ok((node, notes))
}

/// Why a node could not start here with these settings, if so.
fn obstacle(path: &Path) -> Option<String> {
    match (Settings { config: Some(path.to_owned()), sets: Vec::new() }).load() {
        Ok(config) => check_listeners(&config, true).err(),
        Err(error) => Some(error.to_string()),
    }
}

/// Describes the new node.
fn told(id: u64, config: &Config, out: &Path, notes: &[String]) -> String {
    let Config { cluster, http, .. } = config;
    let notes: String = notes.iter().flat_map(|note| [note.as_str(), "\n"]).collect();
    format!(
        "node {id}: certificate, key, join token and configuration are in {}; the token can \
         be\nused once, within 10 minutes\ncontrol {}/udp, data {}/udp, HTTP {}\n{notes}{}",
        out.display(),
        cluster.port,
        cluster.data_port,
        http.port,
        application_urls(config),
    )
}

/// The commands that start the node whose configuration is `path`, in the directory `out`.
fn start_commands(site: Option<Site>, host: &str, path: &Path, out: &Path) -> String {
    if let Some(site) = site {
        return format!("start it:  {}", site.command(&[out.to_owned()]));
    }
    let start = |path: &Path| format!("crabcache server --config {}", shell_path(path));
    match out.file_name().filter(|_| !is_local(host)) {
        None => format!("start it:  {}", start(path)),
        Some(name) => format!(
            "if {host} is another machine:\n  {}\n  {}   # on {host}\nif it is this one,\n\
             start it:  {}",
            scp(out, host),
            start(&Path::new(name).join(NODE_FILE)),
            start(path)
        ),
    }
}
