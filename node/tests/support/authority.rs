//! An authority that makes the certificates of a test.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose};

/// The names of a server on this host.
const HOSTS: [&str; 2] = ["localhost", "127.0.0.1"];

pub(crate) struct Authority {
    folder: PathBuf,
    pub(crate) issuer: Issuer<'static, KeyPair>,
    /// The file of its certificate.
    pub(crate) file: String,
}

/// The files of a certificate and its key.
#[derive(Clone)]
pub(crate) struct Files {
    pub(crate) certificate: String,
    pub(crate) key: String,
}

impl Authority {
    pub(crate) fn new(folder: &Path, name: &str) -> Self {
        Self::lasting(folder, name, Duration::from_secs(3650 * 24 * 3600))
    }

    /// Makes an authority that ends after `lifetime`, counted from yesterday.
    pub(crate) fn lasting(folder: &Path, name: &str, lifetime: Duration) -> Self {
        let mut params = CertificateParams::default();
        params.not_after = (SystemTime::now() - Duration::from_secs(24 * 3600) + lifetime).into();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap();
        let file = folder.join(format!("{name}.pem"));
        std::fs::write(&file, certificate.pem()).unwrap();
        Self {
            folder: folder.to_owned(),
            issuer: Issuer::new(params, key),
            file: file.to_str().unwrap().to_owned(),
        }
    }

    /// Makes a certificate for this host and for the client `name`. It ends after `lifetime`, counted from yesterday.
    pub(crate) fn issue(&self, name: &str, lifetime: Duration) -> Files {
        let hosts = HOSTS.map(str::to_owned);
        let mut params = CertificateParams::new(hosts).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        let yesterday = SystemTime::now() - Duration::from_secs(24 * 3600);
        params.not_before = yesterday.into();
        params.not_after = (yesterday + lifetime).into();
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        let path = |kind| self.folder.join(format!("{name}.{kind}"));
        std::fs::write(path("crt"), certificate.pem()).unwrap();
        std::fs::write(path("key"), key.serialize_pem()).unwrap();
        Files {
            certificate: path("crt").to_str().unwrap().to_owned(),
            key: path("key").to_str().unwrap().to_owned(),
        }
    }
}
