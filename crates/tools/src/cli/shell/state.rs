//! What commands have changed about a connection, and what of that a new connection can repeat.
//! No I/O.

use super::request::Request;
use crate::cli::client::{Endpoint, Frame};

/// The state of the user's connection.
pub(super) struct State {
    /// The current node, login and database.
    pub(super) endpoint: Endpoint,
    pub(super) is_resp3: bool,
    /// Whether a node of a cluster forwards the commands for other nodes.
    pub(super) forwards: bool,
    /// Whether the user wants commands on all keys to cover only the current node.
    pub(super) is_for_one_node: bool,
    /// After MULTI, the commands that EXEC will reply to.
    queued: Option<Vec<Request>>,
    is_watching: bool,
    /// The connection ended after MULTI or WATCH, and the user has not ended the transaction yet.
    is_transaction_lost: bool,
}

impl State {
    pub(super) fn new(endpoint: Endpoint, is_resp3: bool, forwards: bool) -> State {
        let (queued, is_watching, is_transaction_lost) = (None, false, false);
        State {
            endpoint,
            is_resp3,
            forwards,
            is_for_one_node: false,
            queued,
            is_watching,
            is_transaction_lost,
        }
    }

    /// Whether MULTI or WATCH ties the next commands to this connection.
    pub(super) fn is_in_transaction(&self) -> bool {
        self.queued.is_some() || self.is_watching
    }

    /// Whether the server queues commands for EXEC.
    pub(super) fn is_queueing(&self) -> bool {
        self.queued.is_some()
    }

    /// The prompt, such as `127.0.0.1:7001[2](TX)> `.
    pub(super) fn prompt(&self) -> String {
        let database = self.endpoint.database.filter(|number| *number != 0);
        let database = database.map(|number| format!("[{number}]")).unwrap_or_default();
        let transaction = match self.queued {
            _ if self.is_transaction_lost => "(TX lost)",
            Some(_) => "(TX)",
            None => "",
        };
        format!("{}{database}{transaction}> ", self.endpoint.address)
    }

    /// Returns why a command must not be sent, if so.
    pub(super) fn admit(&mut self, request: &Request) -> Result<(), &'static str> {
        if self.is_transaction_lost {
            // The commands that follow may have been pasted, and must not run one by one.
            self.is_transaction_lost = !matches!(request.name(), "exec" | "discard");
            return Err(match self.is_transaction_lost {
                true => "not sent: the transaction was lost with its connection. Enter DISCARD",
                false => "the transaction was lost with its connection and has been discarded",
            });
        }
        if request.name() == "client|reply" && !request.has_word(2, "on") {
            return Err("CLIENT REPLY is not supported here, since every command needs a reply");
        }
        if self.queued.is_some() && (request.streams() || request.changes_subscriptions()) {
            return Err("subscriptions and MONITOR are not supported in a transaction");
        }
        Ok(())
    }

    /// Notes that the connection has ended.
    pub(super) fn disconnect(&mut self) {
        self.is_transaction_lost |= self.is_in_transaction();
        self.end_transaction();
    }

    /// Notes that a command got no reply, because the connection ended or could not be opened.
    pub(super) fn fail(&mut self, request: &Request) {
        self.disconnect();
        match request.name() {
            "multi" | "watch" => self.is_transaction_lost = true,
            "exec" | "discard" => self.is_transaction_lost = false,
            _ => {}
        }
    }

    /// Notes the reply to a command.
    pub(super) fn apply(&mut self, request: &Request, reply: &Frame) {
        match (request.name(), reply, &mut self.queued) {
            ("exec", _, Some(queued)) => {
                let queued = std::mem::take(queued);
                self.end_transaction();
                if let Frame::List(_, replies) = reply {
                    queued.iter().zip(replies).for_each(|(it, reply)| self.apply(it, reply));
                }
            }
            (_, Frame::Error(_), _) => {}
            (_, Frame::Status(text), Some(queued)) if text == b"QUEUED" => {
                queued.push(request.clone());
            }
            _ => self.apply_success(request),
        }
    }

    fn apply_success(&mut self, request: &Request) {
        match (request.name(), request.words.get(1..).unwrap_or_default()) {
            ("multi", _) => self.queued = Some(Vec::new()),
            ("watch", _) => self.is_watching = true,
            ("unwatch", _) => self.is_watching = false,
            ("discard", _) => self.end_transaction(),
            ("select", [number]) => {
                self.endpoint.database = String::from_utf8_lossy(number).parse().ok();
            }
            ("client|routing", [_, mode]) => self.forwards = mode.eq_ignore_ascii_case(b"forward"),
            ("auth", [password]) => self.log_in(None, Some(password)),
            ("auth", [user, password]) => self.log_in(Some(user), Some(password)),
            ("hello", [version, options @ ..]) => {
                self.is_resp3 = version == b"3";
                let mut options = options.iter();
                while let (Some(option), Some(value)) = (options.next(), options.next()) {
                    if option.eq_ignore_ascii_case(b"auth") {
                        self.log_in(Some(value), options.next().map(Vec::as_slice));
                    }
                }
            }
            ("reset", _) => {
                self.end_transaction();
                self.log_in(None, None);
                (self.endpoint.database, self.is_resp3, self.forwards) = (None, false, false);
            }
            _ => {}
        }
    }

    fn log_in(&mut self, user: Option<&[u8]>, password: Option<&[u8]>) {
        self.endpoint.user = user.map(<[u8]>::to_vec);
        self.endpoint.password = password.map(<[u8]>::to_vec);
    }

    fn end_transaction(&mut self) {
        (self.queued, self.is_watching) = (None, false);
    }
}
