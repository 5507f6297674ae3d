//! The interface between the HTTP listener and the code that serves the dashboard's requests.

use super::{Later, Question};
use bytes::Bytes;
use std::net::SocketAddr;

/// Serves the dashboard.
pub trait Board: Send + Sync {
    /// Authenticates the visitor, checks its permissions and serves the request.
    fn serve(&self, visitor: Visitor, request: Request) -> Later<Reply>;

    /// Whether the user `default` needs no password.
    fn is_open(&self) -> bool;
}

/// The sender of a request. It has no `Debug`, since it holds secrets.
pub struct Visitor {
    /// Its address.
    pub peer: SocketAddr,
    /// Whether the request has the headers that a reverse proxy adds.
    pub is_proxied: bool,
    /// Whether `Host` is a name that no website can point at this node.
    pub has_local_host: bool,
    /// The value of its login cookie.
    pub cookie: Option<String>,
    /// The user name and password in `Authorization`. `Bearer` has an empty name.
    pub credentials: Option<(Vec<u8>, Vec<u8>)>,
}

/// A request. Bodies are JSON. It has no `Debug`, since a body may hold a password.
pub enum Request {
    /// Metrics, or facts about a key.
    Ask(Question),
    /// Facts about a key whose name is written as the key browser returns it.
    EscapedKey {
        /// The real number of its database.
        database: u8,
        /// Its name, with `\xNN` for any byte and `\\` for a backslash.
        name: String,
    },
    /// A page of the keys that match a pattern.
    Browse {
        /// The real number of a database; `None` for all.
        database: Option<u8>,
        /// A pattern as in SCAN.
        pattern: String,
        /// From the previous page.
        cursor: Option<String>,
        /// The most keys to return.
        count: Option<usize>,
    },
    /// The search indexes.
    Indexes,
    /// The visitor's user and what it may do.
    Session,
    /// The reply to CRABCACHE STATUS.
    Cluster,
    /// The reply to CRABCACHE INSIGHT.
    Insight {
        /// The real number of a database; `None` for all.
        database: Option<u8>,
        /// Whether to start a new scan.
        refresh: bool,
    },
    /// The users, and when their passwords were last used.
    Users,
    /// The latest entries of the audit log.
    Audit,
    /// Exchanges a user name and password for a cookie.
    Login(Bytes),
    /// A part of a key's value.
    Value(Bytes),
    /// Describes an action without performing it.
    Plan(Bytes),
    /// Performs an action.
    Act(Bytes),
}

/// The result of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The answer.
    Json(String),
    /// There is no such thing.
    Nothing(String),
    /// The value of a new login cookie.
    Cookie(String),
    /// The request was not served, with an explanation.
    Refused(Refusal, String),
}

/// Why a request was not served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Its body is malformed.
    Invalid,
    /// It has no credentials, or a cookie that is no longer valid.
    LoginRequired,
    /// Its password is wrong.
    WrongPassword,
    /// Its password is wrong, after many others from the same address.
    TooManyAttempts,
    /// It needs no password, and names the node in a way that a website could arrange.
    ForeignHost,
    /// Its user lacks a permission.
    Forbidden,
    /// The node or the cluster is not in a state that allows it.
    Conflict,
}
