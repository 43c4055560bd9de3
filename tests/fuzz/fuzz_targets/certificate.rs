//! Fuzzes the reader of certificates, which sees those of clients that nobody has verified yet. Nothing panics, and the
//! names by which access rules know a client are those of the description.

#![no_main]

use hearth_tls::Certificate;
use hearth_tls::rustls::pki_types::CertificateDer;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    let names = Certificate::names_of(&CertificateDer::from(data));
    match Certificate::from_der(data) {
        Ok(certificate) => {
            let mut hosts = certificate.host_names.iter();
            assert!(hosts.all(|host| certificate.names.contains(host)));
            assert_eq!(certificate.names, names);
        }
        Err(_) => assert!(names.is_empty()),
    }
});
