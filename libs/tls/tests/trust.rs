//! Tests about who trusts whom: handshakes between real sockets, with certificates of every kind.

#![allow(clippy::unwrap_used)]

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use hearth_tls::rustls::pki_types::pem::PemObject;
use hearth_tls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use hearth_tls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use hearth_tls::rustls::{self, CertificateError, Error, ServerConfig};
use hearth_tls::{
    ClientStream, Identity, Mode, Purpose, Refusal, Roots, ServerStream, TlsError, client_config,
    server_config,
};
use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose,
};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const DAY: Duration = Duration::from_secs(24 * 3600);
const PASSWORD: Option<&[u8]> = Some(b"secret");

/// An authority and the certificates that it signs, in files of its own directory.
struct Authority {
    folder: TempDir,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    fn new() -> Self {
        Self::with(|_| {})
    }

    fn with(change: impl FnOnce(&mut CertificateParams)) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        change(&mut params);
        let key = KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap();
        std::fs::write(folder.path().join("ca.pem"), certificate.pem()).unwrap();
        let issuer = Issuer::new(params, key);
        Self { folder, issuer }
    }

    fn roots(&self) -> Roots {
        Roots::read(&self.folder.path().join("ca.pem")).unwrap()
    }

    /// Signs a certificate for `hosts` that is changed by `change`.
    fn sign(&self, hosts: &[&str], change: impl FnOnce(&mut CertificateParams)) -> Identity {
        let hosts: Vec<String> = hosts.iter().map(|&host| host.to_owned()).collect();
        let mut params = CertificateParams::new(hosts).unwrap();
        params.distinguished_name.push(DnType::CommonName, "alpha");
        change(&mut params);
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        let file = self.folder.path().join("peer.pem");
        std::fs::write(&file, certificate.pem() + &key.serialize_pem()).unwrap();
        Identity::read(&file, None, None).unwrap()
    }
}

fn data(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/data")
        .join(name)
}

/// The certificate that `openssl req -x509` makes: one of an authority, which servers use for themselves.
fn self_signed() -> Identity {
    Identity::read(
        &data("self_signed.pem"),
        Some(&data("triple_des.key")),
        PASSWORD,
    )
    .unwrap()
}

/// A client and a server that meet once.
struct Meeting<'a> {
    server: &'a Identity,
    /// Those whom the server trusts; `None` if it does not ask.
    clients: Option<&'a Roots>,
    client: Option<&'a Identity>,
    /// Those whom the client trusts.
    servers: &'a Roots,
    host: &'a str,
}

impl Meeting<'_> {
    /// Returns the result of each side: the client's, and the server's with the names of the client.
    async fn hold(&self) -> (Result<(), Error>, Result<Vec<String>, Error>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap());
        let (accepted, stream) = tokio::join!(listener.accept(), stream);
        let (accepted, stream) = (accepted.unwrap().0, stream.unwrap());
        let server = server_config(self.server, self.clients).unwrap();
        let client = client_config(self.client, self.servers).unwrap();
        let answer = async {
            let mut stream = ServerStream::new(accepted, server, Mode::Required);
            let mut bytes = [0; 4];
            stream.read_exact(&mut bytes).await?;
            stream.write_all(&bytes).await?;
            stream.flush().await?;
            Ok(stream.client_names())
        };
        let ask = async {
            let mut stream = ClientStream::connect(stream, self.host, client).await?;
            stream.write_all(b"ping").await?;
            stream.flush().await?;
            let mut bytes = [0; 4];
            stream.read_exact(&mut bytes).await?;
            assert_eq!(&bytes, b"ping");
            Ok(())
        };
        let (asked, answered) = tokio::join!(ask, answer);
        (asked.map_err(reason), answered.map_err(reason))
    }
}

fn reason(error: io::Error) -> Error {
    let source = error.get_ref().and_then(|source| source.downcast_ref());
    source.cloned().unwrap_or(Error::General(error.to_string()))
}

/// Connects to a server at `host`. Returns the client's error about its certificate.
async fn judge(server: &Identity, servers: &Roots, host: &str) -> Option<CertificateError> {
    let meeting = Meeting {
        server,
        clients: None,
        client: None,
        servers,
        host,
    };
    match meeting.hold().await.0 {
        Ok(()) => None,
        Err(Error::InvalidCertificate(error)) => Some(error),
        Err(other) => panic!("{other}"),
    }
}

#[tokio::test]
async fn a_server_is_trusted_for_the_hosts_of_its_certificate() {
    let (lab, other) = (Authority::new(), Authority::new());
    let server = lab.sign(&["alpha", "*.lab.example", "10.0.0.1", "::1"], |_| {});
    for host in [
        "alpha",
        "ALPHA",
        "scope.lab.example",
        "10.0.0.1",
        "::1",
        "[::1]",
    ] {
        assert_eq!(judge(&server, &lab.roots(), host).await, None, "{host}");
    }
    for host in ["beta", "10.0.0.2", "a.scope.lab.example"] {
        match judge(&server, &lab.roots(), host).await {
            Some(CertificateError::NotValidForNameContext { presented, .. }) => {
                assert_eq!(presented, ["alpha", "*.lab.example", "10.0.0.1", "::1"]);
            }
            other => panic!("{host}: {other:?}"),
        }
    }
    let found = judge(&server, &other.roots(), "alpha").await;
    assert_eq!(found, Some(CertificateError::UnknownIssuer));
    let both = other.roots().and(lab.roots());
    assert_eq!(judge(&server, &both, "alpha").await, None);
}

#[tokio::test]
async fn a_common_name_counts_where_there_is_no_other_as_in_python() {
    let lab = Authority::new();
    let server = lab.sign(&[], |_| {});
    assert_eq!(judge(&server, &lab.roots(), "alpha").await, None);
    assert!(judge(&server, &lab.roots(), "beta").await.is_some());
    let server = lab.sign(&["beta"], |_| {});
    assert!(judge(&server, &lab.roots(), "alpha").await.is_some());
}

#[tokio::test]
async fn a_certificate_is_refused_outside_its_time_and_purpose() {
    let lab = Authority::new();
    let now = SystemTime::now();
    let ended = lab.sign(&["alpha"], |params| params.not_after = (now - DAY).into());
    assert!(matches!(
        judge(&ended, &lab.roots(), "alpha").await,
        Some(CertificateError::ExpiredContext { .. })
    ));
    let coming = lab.sign(&["alpha"], |params| params.not_before = (now + DAY).into());
    assert!(matches!(
        judge(&coming, &lab.roots(), "alpha").await,
        Some(CertificateError::NotValidYetContext { .. })
    ));
    let client = lab.sign(&["alpha"], |params| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    });
    assert!(matches!(
        judge(&client, &lab.roots(), "alpha").await,
        Some(CertificateError::InvalidPurposeContext { .. })
    ));
}

#[tokio::test]
async fn a_self_signed_certificate_is_trusted_if_it_is_named() {
    let server = self_signed();
    let itself = Roots::read(&data("self_signed.pem")).unwrap();
    assert_eq!(judge(&server, &itself, "alpha").await, None);
    assert!(judge(&server, &itself, "beta").await.is_some());
    let stranger = Authority::new().roots();
    let found = judge(&server, &stranger, "alpha").await;
    assert_eq!(found, Some(CertificateError::UnknownIssuer));
}

#[tokio::test]
async fn a_certificate_of_version_1_is_trusted_if_it_is_named() {
    let server = Identity::read(&data("version_1.pem"), None, None).unwrap();
    let itself = Roots::read(&data("version_1.pem")).unwrap();
    assert_eq!(judge(&server, &itself, "alpha").await, None);
    assert!(judge(&server, &itself, "beta").await.is_some());
}

#[tokio::test]
async fn clients_present_a_certificate_where_it_is_demanded() {
    let (lab, other) = (Authority::new(), Authority::new());
    let server = lab.sign(&["alpha"], |_| {});
    let known = lab.sign(&["telescope.lab"], |_| {});
    let unknown = other.sign(&[], |_| {});
    let ended = lab.sign(&[], |params| {
        params.not_after = (SystemTime::now() - DAY).into();
    });
    let own = self_signed();
    let clients = lab
        .roots()
        .and(Roots::read(&data("self_signed.pem")).unwrap());
    let roots = lab.roots();
    let meeting = |client| Meeting {
        server: &server,
        clients: Some(&clients),
        client,
        servers: &roots,
        host: "alpha",
    };
    let names = meeting(Some(&known)).hold().await.1;
    assert_eq!(names, Ok(vec!["alpha".into(), "telescope.lab".into()]));
    assert_eq!(meeting(Some(&own)).hold().await.1, Ok(vec!["alpha".into()]));
    for (client, expected) in [
        (None, "no certificate"),
        (Some(&unknown), "UnknownIssuer"),
        (Some(&ended), "expired"),
    ] {
        let (asked, answered) = meeting(client).hold().await;
        let error = answered.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
        assert!(matches!(asked, Err(Error::AlertReceived(_))), "{asked:?}");
    }
    let unasked = Meeting {
        clients: None,
        ..meeting(Some(&unknown))
    };
    assert_eq!(unasked.hold().await.1, Ok(vec![]));
}

#[test]
fn keys_of_every_encryption_are_read_with_their_password() {
    let certificate = data("self_signed.pem");
    let read = |key: &str, password| Identity::read(&certificate, Some(&data(key)), password);
    for key in ["triple_des.key", "aes.key"] {
        read(key, PASSWORD).unwrap();
        assert!(matches!(read(key, None), Err(TlsError::NoPassword { .. })));
        let error = read(key, Some(b"wrong")).unwrap_err().to_string();
        assert!(error.contains("wrong password"), "{error}");
    }
    let error = read("outdated.key", PASSWORD).unwrap_err().to_string();
    assert!(error.contains("openssl pkcs8 -topk8"), "{error}");
}

#[test]
fn a_key_of_another_certificate_is_refused() {
    for (certificate, key) in [
        ("self_signed.pem", "version_1.pem"),
        ("version_1.pem", "aes.key"),
    ] {
        let read = Identity::read(&data(certificate), Some(&data(key)), PASSWORD);
        let error = read.unwrap_err().to_string();
        assert!(error.contains("does not belong"), "{error}");
        assert!(
            error.contains(certificate) && error.contains(key),
            "{error}"
        );
    }
}

#[tokio::test]
async fn all_authorities_of_a_directory_are_trusted() {
    let (lab, other) = (Authority::new(), Authority::new());
    let folder = tempfile::tempdir().unwrap();
    let error = Roots::read(folder.path()).unwrap_err().to_string();
    assert!(error.contains("no certificate"), "{error}");
    for (name, authority) in [("5ed36f99.0", &lab), ("other.pem", &other)] {
        let file = authority.folder.path().join("ca.pem");
        std::fs::copy(file, folder.path().join(name)).unwrap();
    }
    let roots = Roots::read(folder.path()).unwrap();
    for authority in [&lab, &other] {
        let server = authority.sign(&["alpha"], |_| {});
        assert_eq!(judge(&server, &roots, "alpha").await, None);
    }
}

#[test]
fn files_without_certificates_are_named() {
    let folder = tempfile::tempdir().unwrap();
    let missing = folder.path().join("missing.pem");
    let empty = folder.path().join("empty.pem");
    std::fs::write(&empty, "nothing").unwrap();
    let broken = folder.path().join("broken.pem");
    let text = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    std::fs::write(&broken, text).unwrap();
    for (file, key, expected) in [
        (&missing, "aes.key", "No such file"),
        (&empty, "aes.key", "no certificate in PEM format"),
        (&broken, "aes.key", "cannot be read"),
        (
            &data("self_signed.pem"),
            "self_signed.pem",
            "no private key",
        ),
    ] {
        let error = Identity::read(file, Some(&data(key)), PASSWORD).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}

/// Returns the reason for which a client refuses `server`.
async fn refusal(server: &Identity, servers: &Roots) -> String {
    let error = judge(server, servers, "alpha").await.unwrap().into();
    Refusal::of(&error).unwrap().to_string()
}

#[tokio::test]
async fn an_authority_outside_its_time_is_named() {
    let now = SystemTime::now();
    let ended = Authority::with(|params| params.not_after = (now - DAY).into());
    let coming = Authority::with(|params| params.not_before = (now + DAY).into());
    for (lab, expected) in [(ended, "expired on 2"), (coming, "is valid only from 2")] {
        let reason = refusal(&lab.sign(&["alpha"], |_| {}), &lab.roots()).await;
        let expected = format!("the CA \"CN=rcgen self signed cert\" {expected}");
        assert!(reason.contains(&expected), "{reason}");
        assert_eq!(lab.roots().concerns(&[Purpose::Server], now).len(), 1);
    }
}

#[tokio::test]
async fn an_extension_that_cannot_be_read_permits_nothing() {
    // Permitted: alpha. Excluded: a list that is cut short.
    let constraints = b"\x30\x0f\xa0\x09\x30\x07\x82\x05alpha\xa1\x02\x30\x05";
    for (oid, content) in [(30, &constraints[..]), (37, b"\x05\x00"), (19, b"\x30\x00")] {
        let extension = CustomExtension::from_oid_content(&[2, 5, 29, oid], content.to_vec());
        let lab = Authority::with(|params| params.custom_extensions.push(extension));
        let reason = refusal(&lab.sign(&["alpha"], |_| {}), &lab.roots()).await;
        assert!(reason.contains("malformed or repeated"), "{oid}: {reason}");
    }
}

#[tokio::test]
async fn a_certificate_is_worth_nothing_without_its_key() {
    let lab = Authority::new();
    lab.sign(&["alpha"], |_| {});
    let certificate = CertificateDer::from_pem_file(lab.folder.path().join("peer.pem")).unwrap();
    let other = KeyPair::generate().unwrap().serialize_der();
    let other = PrivateKeyDer::try_from(other).unwrap();
    let other = rustls::crypto::aws_lc_rs::sign::any_supported_type(&other).unwrap();
    let mismatched = Arc::new(SingleCertAndKey::from(CertifiedKey::new(
        vec![certificate],
        other,
    )));
    for version in rustls::ALL_VERSIONS {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let server = ServerConfig::builder_with_provider(provider);
        let server = server.with_protocol_versions(&[version]).unwrap();
        let server = server.with_no_client_auth();
        let server = Arc::new(server.with_cert_resolver(mismatched.clone()));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await;
        let accepted = listener.accept().await.unwrap().0;
        let mut accepted = ServerStream::new(accepted, server, Mode::Required);
        tokio::spawn(async move { accepted.read_u8().await });
        let client = client_config(None, &lab.roots()).unwrap();
        let connected = ClientStream::connect(stream.unwrap(), "alpha", client).await;
        let error = reason(connected.unwrap_err());
        assert_eq!(error, CertificateError::BadSignature.into(), "{version:?}");
    }
}

#[tokio::test]
async fn the_search_through_many_possible_issuers_ends() {
    let (lab, key) = (Authority::new(), KeyPair::generate().unwrap());
    let named = |name: &str| {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params
    };
    // Each of those named a has signed each of those named b, and the other way round.
    let mut text = String::new();
    for (name, issuer) in [("a", "b"), ("b", "a")].repeat(20) {
        let issuer = Issuer::new(named(issuer), &key);
        text += &named(name).signed_by(&key, &issuer).unwrap().pem();
    }
    let file = lab.folder.path().join("circle.pem");
    std::fs::write(&file, text + &key.serialize_pem()).unwrap();
    let reason = refusal(&Identity::read(&file, None, None).unwrap(), &lab.roots()).await;
    assert!(reason.contains("chain too long"), "{reason}");
}

#[tokio::test]
async fn a_node_that_is_trusted_itself_may_have_any_purpose() {
    let lab = Authority::new();
    let node = lab.sign(&["alpha"], |params| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    });
    let itself = Roots::read(&lab.folder.path().join("peer.pem")).unwrap();
    assert!(judge(&node, &itself, "alpha").await.is_some());
    assert_eq!(judge(&node, &itself.for_peers(), "alpha").await, None);
    let signed = lab.roots().for_peers();
    assert!(judge(&node, &signed, "alpha").await.is_some());
}

#[test]
fn of_many_old_authorities_those_that_matter_now_are_named() {
    let now = SystemTime::now();
    let ending = |end: SystemTime| Authority::with(|params| params.not_after = end.into()).roots();
    let old = (100..107).map(|days| ending(now - DAY * days));
    let roots = old.fold(ending(now + DAY * 31), Roots::and);
    let roots = roots.and(ending(now + DAY * 5 / 2));
    let concerns = roots.concerns(&[Purpose::Client], now);
    assert_eq!(concerns.len(), 6, "{concerns:?}");
    assert!(concerns[0].contains("ends in 2 days"), "{concerns:?}");
    assert!(concerns[5].starts_with("3 more"), "{concerns:?}");
}

#[test]
fn a_certificate_from_the_future_points_to_the_clock() {
    let from = SystemTime::now() - DAY;
    let lab = Authority::with(|params| params.not_before = from.into());
    let node = lab.sign(&["alpha"], |params| params.not_before = from.into());
    let then = SystemTime::UNIX_EPOCH;
    let mut concerns = node.concerns("node.pem".as_ref(), &[], then);
    concerns.extend(lab.roots().concerns(&[], then));
    assert_eq!(concerns.len(), 2, "{concerns:?}");
    for concern in concerns {
        let advice = "; check the clock of this machine, by which today is 1970-01-01";
        assert!(concern.ends_with(advice), "{concern}");
    }
}

#[test]
fn a_password_file_is_read_however_it_was_saved() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("password");
    let read = |content: &[u8]| {
        std::fs::write(&file, content).unwrap();
        Identity::read_with_password_file(&data("self_signed.pem"), Some(&data("aes.key")), &file)
    };
    for content in [
        &b"secret"[..],
        b"\xef\xbb\xbfsecret\r\n",
        b"\xff\xfes\0e\0c\0r\0e\0t\0\r\0\n\0",
        b"secret\nthe password of the lab\n",
    ] {
        read(content).unwrap();
    }
    assert!(matches!(read(b"\xfc"), Err(TlsError::Undecryptable { .. })));
}

#[test]
fn common_names_in_old_string_types_are_read() {
    use rcgen::DnValue;
    for name in [
        DnValue::TeletexString("dome_pc".try_into().unwrap()),
        DnValue::BmpString("dome_pc".try_into().unwrap()),
    ] {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        let names = hearth_tls::Certificate::names_of(certificate.der());
        assert_eq!(names, ["dome_pc"]);
    }
}

#[tokio::test]
async fn a_constrained_authority_gives_out_only_the_names_that_it_may() {
    use rcgen::{GeneralSubtree, NameConstraints, SanType};
    let below = |domain: &str| vec![GeneralSubtree::DnsName(domain.to_owned())];
    for (permitted_subtrees, excluded_subtrees, expected) in [
        (below(".guests.example"), vec![], &["pc.guests.example"][..]),
        (
            vec![],
            below(".lab.example"),
            &["pc.guests.example", "10.0.0.1", "boss@example"],
        ),
    ] {
        let guests = Authority::with(|params| {
            params.name_constraints = Some(NameConstraints {
                permitted_subtrees,
                excluded_subtrees,
            });
        });
        let client = guests.sign(&["pc.guests.example", "10.0.0.1"], |params| {
            params
                .distinguished_name
                .push(DnType::CommonName, "telescope.lab.example");
            params.subject_alt_names.extend([
                SanType::URI("dome.lab.example".try_into().unwrap()),
                SanType::Rfc822Name("lamp.lab.example".try_into().unwrap()),
                SanType::Rfc822Name("boss@example".try_into().unwrap()),
            ]);
        });
        let meeting = Meeting {
            server: &client,
            clients: Some(&guests.roots()),
            client: Some(&client),
            servers: &guests.roots(),
            host: "pc.guests.example",
        };
        assert_eq!(meeting.hold().await.1.unwrap(), expected);
    }
}

/// A client with Nagle's algorithm sends nothing more until then.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn the_end_of_a_handshake_is_acknowledged_at_once() {
    let lab = Authority::new();
    let server = server_config(&lab.sign(&["alpha"], |_| {}), None).unwrap();
    let client = client_config(None, &lab.roots()).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let stream = TcpStream::connect(listener.local_addr().unwrap()).await;
    let mut accepted =
        ServerStream::new(listener.accept().await.unwrap().0, server, Mode::Required);
    let connecting = ClientStream::connect(stream.unwrap(), "alpha", client);
    let (connected, written) = tokio::join!(connecting, accepted.write(&[]));
    assert!(connected.is_ok() && written.is_ok() && accepted.is_secure());
    assert!(accepted.tcp().unwrap().quickack().unwrap());
}
