//! Sends commands and prints their replies. Follows redirects, and replaces a connection that has
//! ended. A command is sent again only after a redirect, which says that it was not executed.

use super::interrupt::Interrupt;
use super::output::{Format, note};
use super::request::Request;
use super::state::State;
use crate::cli::client::{
    CallError, Client, ClientError, ClientLimits, Endpoint, Frame, ListKind, Url,
    exchange_within_rate,
};
use crate::limits::SHELL_REDIRECTS_MAX;
use crabcache_common::config::without_brackets;
use std::io;

const PINNED: &str = "crabcache: a transaction cannot move to another node. End it, run a command \
    on one of its keys to get to their node, and start it again";

const WITHOUT_ROUTING: &str =
    "to reach all nodes without CLIENT ROUTING, connect to a forwarding port";

/// Why a command has no reply.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("{0}")]
    NotSent(&'static str),
    #[error("{0}")]
    Connect(CallError),
    #[error("{0}. The command may or may not have been executed")]
    Unknown(String),
    #[error("{0}")]
    StreamEnded(String),
    #[error("{0}. The list of keys is incomplete")]
    Scan(String),
    #[error("cannot write the output: {0}")]
    Output(#[from] io::Error),
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Failure {
        Failure::Unknown(describe(error))
    }
}

/// The user's connection to a server or a cluster.
pub(super) struct Session {
    state: State,
    client: Option<Client>,
    /// The address that the user gave, for when the node of the last redirect is gone.
    first_address: String,
    format: Format,
    /// Whether Ctrl-C ends only the running command.
    pub(super) is_interactive: bool,
    /// Whether any reply was an error.
    pub(super) has_error: bool,
    /// Whether the server has refused to forward on this connection, as it does before a login.
    pub(super) is_forwarding_refused: bool,
    /// Whether HELLO reports cluster mode on this connection; `None` until that is needed.
    is_cluster_mode: Option<bool>,
}

/// Where a MOVED or ASK reply points.
struct Redirect {
    slot: u16,
    address: String,
    is_ask: bool,
}

impl Session {
    /// Connects and logs in.
    pub(super) fn open(state: State, format: Format) -> Result<Session, Failure> {
        let first_address = state.endpoint.address.clone();
        let (client, is_forwarding_refused) = connect(&state.endpoint, &state)?;
        Ok(Session {
            state,
            client: Some(client),
            first_address,
            format,
            is_interactive: false,
            has_error: false,
            is_forwarding_refused,
            is_cluster_mode: None,
        })
    }

    pub(super) fn prompt(&self) -> String {
        self.state.prompt()
    }

    pub(super) fn is_connected(&self) -> bool {
        self.client.is_some()
    }

    /// Runs a command to its end and prints the reply.
    pub(super) fn run(&mut self, request: &Request) -> Result<(), Failure> {
        self.catch_up()?;
        self.state.admit(request).map_err(Failure::NotSent)?;
        let result = self.follow(request);
        if result.is_err() {
            self.state.fail(request);
        }
        if !Interrupt::take() {
            return result;
        }
        self.disconnect();
        note("");
        match result {
            Err(_) if !request.streams() => Err(Failure::Unknown("interrupted".into())),
            _ => Ok(()),
        }
    }

    /// Continues on another node with the same login and database, if it can be reached.
    pub(super) fn connect_to(&mut self, address: String) -> Result<(), Failure> {
        if self.state.is_in_transaction() {
            return Err(Failure::NotSent("end the transaction before connecting to another node"));
        }
        self.client = Some(self.move_to(address.clone())?);
        self.first_address = address;
        Ok(())
    }

    /// The connection, for a caller that sends commands by itself.
    pub(super) fn take_client(&mut self) -> Result<Client, Failure> {
        self.client.take().map_or_else(|| self.reconnect(), Ok)
    }

    /// Prints the messages that have arrived since the last reply, and notices a closed connection
    /// before a command is lost on it.
    fn catch_up(&mut self) -> io::Result<()> {
        while let Some(client) = &mut self.client
            && !client.is_open()
        {
            match client.receive_frame() {
                Ok(frame) => self.format.print(&frame, false)?,
                Err(_) => self.disconnect(),
            }
        }
        Ok(())
    }

    fn disconnect(&mut self) {
        self.client = None;
        self.state.disconnect();
    }

    /// Sends the command to one node after another. Keeps no connection if it fails.
    fn follow(&mut self, request: &Request) -> Result<(), Failure> {
        let mut client = self.take_client()?;
        // A server that shuts down closes the connection without a reply, but so may a TLS port.
        let is_shutdown = request.name() == "shutdown" && !self.state.is_in_transaction();
        if is_shutdown {
            self.exchange(&mut client, &Request::new(vec![b"PING".to_vec()]), false)?;
        }
        if self.needs_all_nodes(&mut client, request)? {
            return self.on_all_nodes(client, request);
        }
        let (mut is_ask, mut redirects) = (false, 0);
        loop {
            let watch = self.is_interactive.then(|| Interrupt::watch(client.socket()));
            let reply = match self.exchange(&mut client, request, is_ask) {
                Err(Failure::Unknown(_)) if is_shutdown => return Ok(()),
                reply => reply?,
            };
            let advice = match Redirect::of(&reply, self.state.endpoint.host()) {
                None => None,
                Some(_) if self.state.is_in_transaction() => Some(PINNED),
                Some(_) if redirects == SHELL_REDIRECTS_MAX => {
                    Some("crabcache: too many redirects: the nodes disagree about this slot")
                }
                Some(Redirect { slot, address, is_ask: asks }) => {
                    drop(watch);
                    if self.format == Format::Readable {
                        note(&format!("-> Redirected to slot [{slot}] located at {address}"));
                    }
                    client = self.move_to(address)?;
                    (is_ask, redirects) = (asks, redirects + 1);
                    continue;
                }
            };
            self.finish(client, request, &reply)?;
            advice.into_iter().for_each(note);
            return Ok(());
        }
    }

    fn reconnect(&mut self) -> Result<Client, Failure> {
        let (current, first) = (self.state.endpoint.address.clone(), self.first_address.clone());
        let client = match self.move_to(current.clone()) {
            Err(_) if current != first => self.move_to(first),
            client => client,
        }?;
        if self.is_interactive {
            note(&format!("-> Reconnected to {}", self.state.endpoint.address));
        }
        Ok(client)
    }

    /// Connects to a node, which becomes the current one if that succeeds.
    fn move_to(&mut self, address: String) -> Result<Client, Failure> {
        let endpoint = Endpoint { address, ..self.state.endpoint.clone() };
        let (client, is_refused) = connect(&endpoint, &self.state)?;
        (self.is_forwarding_refused, self.is_cluster_mode) = (is_refused, None);
        self.state.endpoint = endpoint;
        Ok(client)
    }

    /// Sends the command once, and returns its first reply. Prints messages that precede it.
    fn exchange(
        &self,
        client: &mut Client,
        request: &Request,
        is_ask: bool,
    ) -> Result<Frame, Failure> {
        if is_ask && let refusal @ Frame::Error(_) = client.exchange(&[b"ASKING"])? {
            return Ok(refusal);
        }
        let words: Vec<_> = request.words.iter().map(Vec::as_slice).collect();
        let mut frame = client.exchange(&words)?;
        while matches!(frame, Frame::List(ListKind::Push, _))
            && !(request.changes_subscriptions() && subscriptions(&frame).is_some())
        {
            self.format.print(&frame, false)?;
            frame = client.receive_frame()?;
        }
        Ok(frame)
    }

    /// Prints the reply and whatever follows it, and keeps the connection if it is still usable.
    fn finish(
        &mut self,
        mut client: Client,
        request: &Request,
        reply: &Frame,
    ) -> Result<(), Failure> {
        self.state.apply(request, reply);
        self.has_error |= reply.first_error().is_some();
        self.format.print(reply, request.returns_text())?;
        if let Frame::Error(text) = reply {
            let advice = self.state.endpoint.names.login_advice(text);
            if let Some(advice) = advice.filter(|_| text.starts_with("NOAUTH")) {
                note(&advice);
            }
        } else if request.streams() {
            return self.stream(&mut client);
        } else if request.changes_subscriptions() {
            for _ in 2..request.words.len() {
                self.format.print(&client.receive_frame()?, false)?;
            }
        } else if request.changes_scope() || request.name() == "exec" {
            self.is_cluster_mode = None;
            if self.state.forwards && self.is_forwarding_refused && !self.state.is_queueing() {
                let accepted = request_forwarding(&mut client, self.is_spread());
                self.is_forwarding_refused = !accepted.map_err(|it| Failure::Connect(it.into()))?;
            }
        }
        self.client = Some(client);
        Ok(())
    }

    /// Whether database 0 is selected, which is the only one that is spread over nodes.
    pub(super) fn is_spread(&self) -> bool {
        self.state.endpoint.database.unwrap_or(0) == 0
    }

    /// Whether the command is about all keys, of which the node would cover only its own.
    fn needs_all_nodes(&mut self, client: &mut Client, request: &Request) -> Result<bool, Failure> {
        let State { forwards, is_for_one_node, .. } = self.state;
        let is_chosen = forwards || is_for_one_node;
        if !request.covers_keyspace() || is_chosen || !self.is_spread() || self.state.is_queueing()
        {
            return Ok(false);
        }
        if self.is_cluster_mode.is_none() {
            let reply = self.exchange(client, &Request::new(vec![b"HELLO".to_vec()]), false)?;
            self.is_cluster_mode = reply.first_error().is_none().then(|| is_cluster_mode(&reply));
        }
        Ok(self.is_cluster_mode == Some(true))
    }

    /// Lets the node forward this one command.
    fn on_all_nodes(&mut self, mut client: Client, request: &Request) -> Result<(), Failure> {
        let routing = |mode: &str| Request::new(["CLIENT", "ROUTING", mode].map(Vec::from).into());
        if let Frame::Error(text) = self.exchange(&mut client, &routing("FORWARD"), false)? {
            let refusal = format!("{text}; {WITHOUT_ROUTING}, or pass --one-node");
            return self.finish(client, request, &Frame::Error(refusal));
        }
        let watch = self.is_interactive.then(|| Interrupt::watch(client.socket()));
        let reply = self.exchange(&mut client, request, false)?;
        let restored = self.exchange(&mut client, &routing("REDIRECT"), false);
        drop(watch);
        self.finish(client, request, &reply)?;
        if restored.is_err() {
            self.disconnect();
        }
        Ok(())
    }

    /// Prints messages until the connection or the last subscription ends.
    fn stream(&self, client: &mut Client) -> Result<(), Failure> {
        if self.format == Format::Readable {
            note("Reading messages... (press Ctrl-C to stop)");
        }
        loop {
            let frame = client.receive_frame().map_err(|it| Failure::StreamEnded(describe(it)))?;
            self.format.print(&frame, false)?;
            if subscriptions(&frame) == Some("0") {
                return Err(Failure::StreamEnded("the server ended the subscription".into()));
            }
        }
    }
}

/// Opens a connection with the login, protocol, routing and database of the previous one. Also
/// returns whether the server has refused to forward.
fn connect(endpoint: &Endpoint, state: &State) -> Result<(Client, bool), Failure> {
    let open = || -> Result<(Client, bool), ClientError> {
        let mut client = Client::log_in(endpoint, ClientLimits::ADMIN)?;
        if let Some(number) = endpoint.database {
            client.call(&[b"SELECT", number.to_string().as_bytes()])?;
        }
        let is_spread = endpoint.database.unwrap_or(0) == 0;
        let is_refused = state.forwards && !request_forwarding(&mut client, is_spread)?;
        if state.is_resp3
            && let Frame::Error(text) = client.exchange(&[b"HELLO", b"3"])?
        {
            return Err(ClientError::Refused(text));
        }
        client.remove_timeouts()?;
        Ok((client, is_refused))
    };
    open().map_err(|error| Failure::Connect(error.into()))
}

/// Sends CLIENT ROUTING FORWARD, and returns whether the server has accepted it. Fails if a refusal
/// could leave commands on one node of a cluster. After any other refusal, call this again
/// whenever the user or the database changes.
pub(super) fn request_forwarding(
    client: &mut Client,
    is_spread: bool,
) -> Result<bool, ClientError> {
    let reply = exchange_within_rate(client, &[b"CLIENT", b"ROUTING", b"FORWARD"])?;
    let Frame::Error(text) = reply else { return Ok(true) };
    let hello = exchange_within_rate(client, &[b"HELLO"])?;
    let is_mode_hidden = hello.first_error().is_some_and(|it| it.starts_with("NOPERM"));
    if is_spread && (is_mode_hidden || is_cluster_mode(&hello)) {
        return Err(ClientError::Refused(format!("{text}; {WITHOUT_ROUTING}")));
    }
    Ok(false)
}

/// Whether a reply to HELLO comes from a node that redirects the commands for other nodes.
fn is_cluster_mode(reply: &Frame) -> bool {
    let Frame::List(_, fields) = reply else { return false };
    let mode = [Frame::Bulk(b"mode".to_vec()), Frame::Bulk(b"cluster".to_vec())];
    fields.chunks(2).any(|field| field == mode)
}

pub(super) fn describe(error: ClientError) -> String {
    match error {
        ClientError::Io(address, error) => format!("lost the connection to {address}: {error}"),
        error => error.to_string(),
    }
}

/// The number of subscriptions that are left, if the frame confirms a change of them.
fn subscriptions(frame: &Frame) -> Option<&str> {
    let Frame::List(_, elements) = frame else { return None };
    let [Frame::Bulk(kind), _, Frame::Number(_, count)] = &elements[..] else { return None };
    kind.ends_with(b"subscribe").then_some(count.as_str())
}

impl Redirect {
    /// Parses a reply. A redirect without a host means `own_host`.
    fn of(reply: &Frame, own_host: &str) -> Option<Redirect> {
        let Frame::Error(text) = reply else { return None };
        let (code, rest) = text.split_once(' ').filter(|it| matches!(it.0, "MOVED" | "ASK"))?;
        let (slot, address) = rest.split_once(' ')?;
        let (host, port) = address.rsplit_once(':')?;
        let host = without_brackets(if host.is_empty() { own_host } else { host });
        let address = match host.contains(':') {
            true => format!("[{host}]:{port}"),
            false => format!("{host}:{port}"),
        };
        // A server can name only a host and a port, not a socket on this machine.
        let url = Url::parse(&address).ok()?;
        let address = format!("{}:{}", url.host, url.port?);
        Some(Redirect { slot: slot.parse().ok()?, address, is_ask: code == "ASK" })
    }
}
