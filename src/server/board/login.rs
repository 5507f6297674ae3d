//! Authenticates the dashboard's visitors, and issues their cookies.

use super::super::Operator;
use super::cookie::{self, Cookie};
use crate::audit::{Kind, OK};
use crate::limits::board::{LOGIN_KEY_MS_MAX, LOGIN_SECONDS};
use cluster::control::LoginKey;
use crabcache_common::acl::{
    Context, DEFAULT_USER, Edit, LogEntry, Password, User, UserId, quoted,
};
use crabcache_common::clock;
use crabcache_common::vitals::{Refusal, Reply, Visitor};
use ring::rand::{SecureRandom, SystemRandom};
use serde::Deserialize;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// What a cookie is tied to if its user has no password.
const NO_PASSWORD: &str = "nopass";

const LOCAL_ONLY: &str = "without a password, the dashboard is available only on the node's own \
    machine: log in as a user that has one, or set server.tokens. If the network is trusted, set \
    server.protected = false";

/// An authenticated visitor, for the duration of one request.
pub(super) struct Viewer {
    pub(super) user: Arc<User>,
    pub(super) peer: SocketAddr,
    /// Whether it was authenticated by a cookie.
    pub(super) has_cookie: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LoginForm {
    /// Empty for `default`.
    #[serde(default)]
    user: String,
    password: String,
}

pub(super) fn login_required() -> Reply {
    let reason = "authentication required: log in with a user's password, or with a token";
    Reply::Refused(Refusal::LoginRequired, reason.into())
}

fn random_key() -> Option<LoginKey> {
    let mut key = [0; 32];
    SystemRandom::new().fill(&mut key).ok().map(|()| LoginKey(key))
}

impl Operator {
    /// Finds the visitor's user: by `Authorization`, by its cookie, or `default` if that is open.
    pub(super) fn identify(&self, visitor: &Visitor) -> Result<Viewer, Reply> {
        let (user, has_cookie) = match &visitor.credentials {
            Some((name, password)) => {
                let user = self.authorization_user(name, password);
                let user = user.ok_or_else(|| self.wrong_password(name, visitor.peer))?;
                let viewer = self.viewer(user, visitor, false)?;
                self.record(Kind::Login, &viewer, "AUTHORIZATION", OK);
                return Ok(viewer);
            }
            None => match visitor.cookie.as_deref().and_then(|it| self.cookie_user(it)) {
                Some(user) => (user, true),
                None => {
                    let user = self.shared.acl.user(UserId::DEFAULT).filter(|it| it.is_open());
                    (user.ok_or_else(login_required)?, false)
                }
            },
        };
        self.viewer(user, visitor, has_cookie)
    }

    fn viewer(
        &self,
        user: Arc<User>,
        visitor: &Visitor,
        has_cookie: bool,
    ) -> Result<Viewer, Reply> {
        if user.is_open() && !visitor.has_local_host {
            return Err(Reply::Refused(Refusal::ForeignHost, String::new()));
        }
        let is_remote = visitor.is_proxied || !visitor.peer.ip().to_canonical().is_loopback();
        // Prometheus needs `http.bind` even where the client ports are on loopback and open. The
        // dashboard shows the names of keys, and that of a session is its credential.
        if user.is_open() && is_remote && self.server.config.lock().server.protected {
            return Err(Reply::Refused(Refusal::Forbidden, LOCAL_ONLY.into()));
        }
        Ok(Viewer { user, peer: visitor.peer, has_cookie })
    }

    /// The password of `default`, and any token, is valid with every user name. Without a password,
    /// `default` must not hide wrong guesses of another user's.
    fn authorization_user(&self, name: &[u8], password: &[u8]) -> Option<Arc<User>> {
        let default = self.server.authenticate(DEFAULT_USER.as_bytes(), password);
        let is_known = self.shared.acl.users().by_name(name).is_some();
        let default = default.filter(|default| !(default.is_open() && is_known));
        match self.server.tokens.check(password) {
            true => default.or_else(|| self.server.authenticate(name, password)),
            false => self.server.authenticate(name, password).or(default),
        }
    }

    /// Records a failed login, which counts towards the same limit as a failed AUTH.
    fn wrong_password(&self, name: &[u8], peer: SocketAddr) -> Reply {
        let name = if name.is_empty() { DEFAULT_USER.into() } else { quoted(name) };
        let now = clock::now().0;
        self.server.audit_dashboard(Kind::Denial, (&name, peer), "LOGIN", "WRONGPASS");
        self.shared.acl.log.add(LogEntry {
            id: 0,
            count: 1,
            reason: "auth".into(),
            context: Context::TopLevel,
            object: "dashboard".into(),
            user: name,
            client: format!("addr={peer}"),
            created_ms: now,
            updated_ms: now,
        });
        if self.server.attempts.wrong(peer.ip(), clock::monotonic_nanos() / 1_000_000_000) {
            let reason = "wrong user name or password, or the user is disabled";
            return Reply::Refused(Refusal::WrongPassword, reason.into());
        }
        Reply::Refused(Refusal::TooManyAttempts, "too many failed logins from this address".into())
    }

    /// Exchanges a user name and password for a cookie.
    pub(super) async fn log_in(&self, visitor: &Visitor, body: &[u8]) -> Result<Reply, Reply> {
        // The parser's message could quote the password.
        let form: LoginForm = serde_json::from_slice(body).map_err(|_| {
            Reply::Refused(Refusal::Invalid, "expected JSON with `user` and `password`".into())
        })?;
        let name = if form.user.is_empty() { DEFAULT_USER } else { &form.user };
        let user = self.server.authenticate(name.as_bytes(), form.password.as_bytes());
        let user = user.ok_or_else(|| self.wrong_password(name.as_bytes(), visitor.peer))?;
        let viewer = self.viewer(user, visitor, true)?;
        self.check_observes(&viewer)?;
        let key = self.signing_key().await.ok_or_else(|| {
            Reply::Refused(Refusal::Conflict, "the system's random number generator failed".into())
        })?;
        let credential = match viewer.user.is_open() {
            true => NO_PASSWORD.into(),
            false => Password::of(form.password.as_bytes()).digest_hex(),
        };
        self.record(Kind::Login, &viewer, "LOGIN", OK);
        let expires_s = clock::now().0 / 1000 + LOGIN_SECONDS;
        Ok(Reply::Cookie(cookie::issue(&key, name, expires_s, &credential)))
    }

    /// The cluster's key, which the first login creates. A cluster without a majority cannot store
    /// one, and that is when operators need the dashboard: then it is this process's key.
    async fn signing_key(&self) -> Option<LoginKey> {
        let is_leased = self.shared.views.get().is_some_and(|view| view.is_leased());
        if is_leased && self.server.cluster_login_key().is_none() {
            let stored = self.server.change_cluster_users(&Edit::Keep, Some(random_key()?));
            if let Ok(Err(reason)) = timeout(Duration::from_millis(LOGIN_KEY_MS_MAX), stored).await
            {
                tracing::info!(reason, "this dashboard login is valid only on this node");
            }
        }
        self.server.cluster_login_key().or_else(|| *self.board.login_key.get_or_init(random_key))
    }

    /// The user of a cookie, while it is on and has the password with which it logged in.
    fn cookie_user(&self, value: &str) -> Option<Arc<User>> {
        let cookie = Cookie::parse(value, clock::now().0 / 1000)?;
        let user = self.shared.acl.users().by_name(&cookie.user).filter(|it| it.is_on())?.clone();
        let mut credentials: Vec<_> = user.passwords().iter().map(Password::digest_hex).collect();
        credentials.extend(user.is_open().then(|| NO_PASSWORD.into()));
        if user.id() == UserId::DEFAULT {
            let config = self.server.config.lock();
            let tokens = config.server.tokens.iter().map(|it| Password::of(it.expose().as_bytes()));
            credentials.extend(tokens.map(|token| token.digest_hex()));
        }
        let keys = [self.server.cluster_login_key(), self.board.login_key.get().copied().flatten()];
        let signs = |key: &LoginKey| credentials.iter().any(|it| cookie.is_signed(key, it));
        keys.iter().flatten().any(signs).then_some(user)
    }
}
