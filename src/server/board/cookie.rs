//! The login cookie: `user.expiry.signature`. The signature also covers the digest of the password
//! that was used, which the cookie does not contain. Pure.

use cluster::control::LoginKey;
use data_encoding::HEXLOWER;
use ring::hmac::{self, HMAC_SHA256};

/// A cookie that has not expired. Its signature has yet to be verified.
pub(super) struct Cookie<'a> {
    pub(super) user: Vec<u8>,
    /// The text before the signature.
    claims: &'a str,
    signature: Vec<u8>,
}

/// A cookie that is valid until `expires_s`, in seconds since the Unix epoch.
pub(super) fn issue(key: &LoginKey, user: &str, expires_s: u64, credential: &str) -> String {
    let claims = format!("{}.{expires_s}", HEXLOWER.encode(user.as_bytes()));
    let signature = hmac::sign(&hmac_key(key), &message(&claims, credential));
    format!("{claims}.{}", HEXLOWER.encode(signature.as_ref()))
}

impl<'a> Cookie<'a> {
    /// `None` if the cookie is malformed or has expired.
    pub(super) fn parse(value: &'a str, now_s: u64) -> Option<Cookie<'a>> {
        let (claims, signature) = value.rsplit_once('.')?;
        let (user, expires_s) = claims.split_once('.')?;
        expires_s.parse().ok().filter(|expires_s: &u64| now_s < *expires_s)?;
        let from_hex = |digits: &str| HEXLOWER.decode(digits.as_bytes()).ok();
        Some(Cookie { user: from_hex(user)?, claims, signature: from_hex(signature)? })
    }

    /// Whether it was issued with this key for this credential. Compares in constant time.
    pub(super) fn is_signed(&self, key: &LoginKey, credential: &str) -> bool {
        hmac::verify(&hmac_key(key), &message(self.claims, credential), &self.signature).is_ok()
    }
}

fn hmac_key(key: &LoginKey) -> hmac::Key {
    hmac::Key::new(HMAC_SHA256, &key.0)
}

fn message(claims: &str, credential: &str) -> Vec<u8> {
    format!("{claims}.{credential}").into_bytes()
}

#[cfg(test)]
mod tests {
    use super::{Cookie, issue};
    use cluster::control::LoginKey;

    const KEY: LoginKey = LoginKey([7; 32]);

    #[test]
    fn a_cookie_needs_its_key_and_credential_and_expires() {
        let value = issue(&KEY, "a.b;ü", 100, "digest");
        let cookie = Cookie::parse(&value, 99).unwrap();
        assert_eq!(cookie.user, "a.b;ü".as_bytes());
        assert!(cookie.is_signed(&KEY, "digest"));
        assert!(!cookie.is_signed(&KEY, "other"));
        assert!(!cookie.is_signed(&LoginKey([8; 32]), "digest"));
        assert!(Cookie::parse(&value, 100).is_none());
    }

    #[test]
    fn a_changed_or_shortened_cookie_is_invalid() {
        let value = issue(&KEY, "ops", 100, "digest");
        let is_valid =
            |value: &str| Cookie::parse(value, 0).is_some_and(|it| it.is_signed(&KEY, "digest"));
        for at in 0..value.len() {
            let other = if &value[at..=at] == "2" { "3" } else { "2" };
            assert!(!is_valid(&[&value[..at], other, &value[at + 1..]].concat()), "{at}");
            assert!(!is_valid(&value[..at]), "{at}");
        }
    }
}
