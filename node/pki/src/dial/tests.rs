//! Which nodes a member connects to, tested with real handshakes over loopback.

use super::*;
use crate::{
    authority::{self, SigningAuthority},
    identity::KnownPeer,
    store::Store,
};
use clock::SystemClock;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

const CLUSTER: [u8; 16] = [5; 16];

/// Creates the files of a node, and returns its `Trust` and public key.
fn node(folder: &std::path::Path, id: NodeId, authority: &SigningAuthority) -> (Trust, Vec<u8>) {
    let store = Store::open(folder.join(format!("pki-{id}")), raft::DirectoryCipher::PLAIN).unwrap();
    let (key, request) = authority::request().unwrap();
    store.save_node(&key, &authority.sign_node(&request, CLUSTER, id, SystemClock.utc_ms()).unwrap().pem).unwrap();
    store.save_authorities(authority.certificates_pem()).unwrap();
    (Trust::load(store).unwrap(), authority::public_key_of_private(&key).unwrap())
}

#[tokio::test]
async fn a_node_with_another_key_than_the_registered_one_is_not_reached() {
    let folder = tempfile::tempdir().unwrap();
    let authority = SigningAuthority::create(CLUSTER, SystemClock.utc_ms()).unwrap();
    let ((one, _), (two, key)) = (node(folder.path(), 1, &authority), node(folder.path(), 2, &authority));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let serving = tokio::spawn(async move {
        let mut open = Vec::new();
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            open.push(TlsAcceptor::from(Arc::clone(&two.tls().server)).accept(stream).await);
        }
    });
    let reach = async |public_key: Vec<u8>| {
        let keys = MemberKeys::told(&[KnownPeer { node: 2, address: address.clone(), public_key }], 1);
        dialer(one.clone(), keys, Duration::from_secs(10))(2, address.clone()).await
    };
    reach(key).await.unwrap();
    let error = reach(vec![0x30]).await.unwrap_err().to_string();
    assert!(error.contains("its key is not the registered one"), "{error}");
    serving.abort();
}
