//! Access control: tokens of clients, certificates of nodes, and where a node may listen without
//! them. Knows no socket and no session.

mod ca;
mod certificates;
mod client_tls;
mod core_dumps;
mod error;
mod files;
mod home_made;
mod identity;
mod issuer;
mod join;
mod name;
mod outgoing;
mod pem;
mod provider;
mod rotation;
mod tls;
mod token;
mod trust;
mod x509;

pub use ca::{Authority, CA_CERT, CA_KEY, NODE_CERT, NODE_KEY, ephemeral_ca};
pub use certificates::{Certificates, Expiry};
pub use client_tls::ClientTls;
pub use cluster::node::ClusterId;
pub use core_dumps::disable_core_dumps;
pub use error::SecurityError;
pub use files::{is_written, replace as replace_keeping_owner};
pub use home_made::{CertificateDefect, is_signed_by};
pub use identity::{Identity, Peer};
pub use join::{JOIN_TOKEN, JoinToken};
pub use name::{NodeName, any_node};
pub use outgoing::{TrustedCas, outgoing_config};
pub use pem::PemFile;
pub use provider::crypto_provider;
pub use rotation::{Rotation, RotationStage};
pub use tls::{ALPN, client_config, server_config};
pub use token::{Tokens, check_listeners, requires_password};
pub use trust::Trust;
pub use x509::public_key;
