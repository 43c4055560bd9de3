//! A handshake with a peer that a fuzzer controls, for `tests/fuzz`.

use tokio::io::{AsyncWriteExt, DuplexStream};

use super::*;
use crate::config::ClusterKeys;

/// The key that both sides have.
const KEY: &[u8] = b"secret";

/// Runs one side of a handshake with a peer whose messages are made of `data`. The first byte chooses the case:
///
/// | bit | set | not set |
/// |---|---|---|
/// | 0 | the peer is the server | the peer is the client |
/// | 1 | the peer proves the key, and `data` is its introduction | `data` are all bytes that it sends |
/// | 2 | `data` are pairs of a place and a byte that replace bytes of a valid introduction | `data` is the introduction |
///
/// # Panics
/// If a peer without a proof is let in.
pub fn handshake_with(data: &[u8]) {
    let Some((&choice, data)) = data.split_first() else {
        return;
    };
    let node = |id| LocalNode {
        cluster_name: "hearth".to_owned(),
        cluster_id: Some(7),
        node_id: Some(id),
        incarnation: u128::from(id),
    };
    let keys = ClusterKeys::new([KEY.to_vec()]);
    let credentials = Credentials::new(node(1), keys, Box::new(|_, _| Ok(())));
    let is_server = choice & 1 != 0;
    let proves = choice & 2 != 0;
    let introduction = if choice & 4 == 0 {
        data.to_vec()
    } else {
        altered(&Introduction::new(node(2), Some(1)), data)
    };
    let (mut here, mut there) = tokio::io::duplex(1 << 16);
    let ours = async {
        let greeted = if is_server {
            call(&mut here, &credentials, Some(2)).await
        } else {
            answer(&mut here, &credentials).await
        };
        drop(here);
        greeted.is_ok()
    };
    let theirs = async {
        if proves {
            // It ends early if this side ends the handshake.
            let _ = prove_and_introduce(&mut there, is_server, &introduction).await;
        } else {
            let _ = there.write_all(data).await;
        }
        let _ = there.shutdown().await;
        there
    };
    let (is_greeted, _) = futures::executor::block_on(futures::future::join(ours, theirs));
    assert!(proves || !is_greeted, "a peer without a proof was let in");
}

/// Returns the bytes of `introduction`, some of them replaced.
fn altered(introduction: &Introduction, changes: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    codec::encode_message(introduction, &mut bytes);
    for change in changes.chunks_exact(2) {
        let place = usize::from(change[0]) % bytes.len();
        bytes[place] = change[1];
    }
    bytes
}

/// Plays the peer up to its introduction.
async fn prove_and_introduce(
    stream: &mut DuplexStream,
    is_server: bool,
    introduction: &[u8],
) -> Result<(), HandshakeError> {
    let mut seals = if is_server {
        let theirs = receive(stream).await?.body(Kind::Hello)?;
        let ours = send_hello(stream, &Hello::new()).await?;
        receive(stream).await?.body(Kind::Proof)?;
        let proof = mac_of(KEY, &[CALLED, &theirs, &ours]).finalize();
        send(stream, Kind::Proof, &proof.into_bytes()).await?;
        let mut seals = Seals::signed(Side::Called, KEY, &theirs, &ours);
        receive_signed(stream, &mut seals.opener).await?;
        seals
    } else {
        let ours = send_hello(stream, &Hello::new()).await?;
        let theirs = receive(stream).await?.body(Kind::Hello)?;
        let proof = mac_of(KEY, &[CALLER, &ours, &theirs]).finalize();
        send(stream, Kind::Proof, &proof.into_bytes()).await?;
        receive(stream).await?.body(Kind::Proof)?;
        Seals::signed(Side::Caller, KEY, &ours, &theirs)
    };
    let message = Message::new(Kind::Introduction, 0, introduction.len(), |out| {
        out.extend_from_slice(introduction);
    })?;
    send_signed(stream, &mut seals.sealer, message).await?;
    Ok(())
}
