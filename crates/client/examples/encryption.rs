//! A codec that encrypts values, so that the server, its files and its backups never see them.
//!
//! Keys, sizes and expiry times stay visible. A codec does not see the key, so someone who can
//! write to the server can copy a value to another key: store the ID in the value and compare it.

#[expect(dead_code, reason = "this example needs no database")]
mod support;

use crabcache_client::codec::{Codec, MessagePack};
use crabcache_client::{BoxError, Cache, Client, hours};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SecureRandom, SystemRandom};

/// Stores a random nonce and the AES-256-GCM ciphertext of what the inner codec produces. With
/// random nonces, replace the secret before it has encrypted 2^32 values.
struct Encrypted<C> {
    inner: C,
    key: LessSafeKey,
}

impl<V, C: Codec<V>> Codec<V> for Encrypted<C> {
    fn id(&self) -> u8 {
        128 | self.inner.id()
    }

    fn encode(&self, value: &V) -> Result<Vec<u8>, BoxError> {
        let (nonce, mut data) = (random::<NONCE_LEN>()?, self.inner.encode(value)?);
        self.key
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut data)
            .map_err(|_| "cannot encrypt")?;
        Ok([&nonce[..], &data].concat())
    }

    fn decode(&self, bytes: &[u8]) -> Result<V, BoxError> {
        let (nonce, data) = bytes.split_first_chunk().ok_or("no nonce")?;
        let (nonce, mut data) = (Nonce::assume_unique_for_key(*nonce), data.to_vec());
        let plain = self.key.open_in_place(nonce, Aad::empty(), &mut data);
        self.inner.decode(plain.map_err(|_| "another secret, or a damaged value")?)
    }

    fn is_negative(&self, value: &V) -> bool {
        self.inner.is_negative(value)
    }
}

fn random<const N: usize>() -> Result<[u8; N], BoxError> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_| "no random numbers")?;
    Ok(bytes)
}

fn addresses(client: &Client, secret: &[u8; 32]) -> Result<Cache<u64, String>, BoxError> {
    let key = UnboundKey::new(&AES_256_GCM, secret).map_err(|_| "invalid secret")?;
    let codec = Encrypted { inner: MessagePack, key: LessSafeKey::new(key) };
    // Ciphertext does not compress.
    Ok(client.cache_with("address", codec).ttl(hours(1)).compression(false).build())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
    let client = support::client().await?;
    // In an application, all processes read the same secret from its configuration.
    let cache = addresses(&client, &random()?)?;
    cache.set(&7, "1 Shell Street".to_owned()).await;
    assert_eq!(cache.get(&7).await.as_deref(), Some("1 Shell Street"));

    // After the secret has changed, old values are misses and get loaded again.
    assert_eq!(addresses(&client, &random()?)?.get(&7).await, None);
    Ok(())
}

#[test]
fn runs() {
    main().unwrap();
}
