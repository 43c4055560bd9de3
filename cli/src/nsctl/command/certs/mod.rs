//! The `certs` commands: an authority and the certificates that it signs, without a line of `openssl`.

mod show;

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use clap::{Args, Subcommand};
use serde_json::json;

use crate::nsctl::certificates::{self, Authority, Made, Pair, Subject, date};
use crate::nsctl::failure::{Failure, failed, invalid};
use crate::nsctl::outcome::Outcome;
use crate::nsctl::platform::set_variables;

const EXAMPLES: &str = "\
Examples:
  nsctl certs init                        a CA: ca.pem and ca-key.pem
  nsctl certs node neptune 10.1.0.7       for the name server at this host name and address
  nsctl certs client telescope            for a program, where the server demands certificates
  nsctl certs renew neptune.pem           the same for another 825 days
  nsctl certs show neptune.pem            what it is good for, and for how long

Contacts no server. No key and no certificate is ever overwritten, except by `renew`. The certificates work with every \
Pyro4 and Pyro5 on Python 3.6 and later. Whoever has ca-key.pem can make certificates: keep it off the machines that \
do not need it.

JSON: {\"certificate\": \"neptune.pem\", \"key\": \"neptune-key.pem\", \"names\": [\"neptune\", ..], \
\"valid_until\": \"2029-03-25\"}";

const RENEW_ALL: &str =
    "`nsctl cluster update DIR --renew-certificates` renews those of all nodes of a cluster";

/// Make certificates for TLS, and explain existing ones
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct CertsCommand {
    #[command(subcommand)]
    task: Task,
}

#[derive(Debug, Subcommand)]
enum Task {
    /// Make a CA, which signs all other certificates
    Init {
        #[command(flatten)]
        place: Place,
    },
    /// Make a certificate for a name server. It serves in both directions, as nodes of a cluster need it
    Node {
        /// Host names and IP addresses at which programs and other nodes reach it. localhost is always added
        #[arg(required = true, value_name = "HOST")]
        hosts: Vec<String>,
        #[command(flatten)]
        place: Place,
    },
    /// Make a certificate for a program
    Client {
        /// Name of the program or its user, for access rules (who = "cert:NAME")
        name: String,
        #[command(flatten)]
        place: Place,
    },
    /// Replace a certificate by one that differs only in its lifetime. The key stays
    Renew {
        /// The certificate, which `certs node` or `certs client` made
        file: PathBuf,
        #[arg(hide = true)]
        more: Vec<PathBuf>,
        /// Directory of the CA [default: that of the certificate]
        #[arg(long, value_name = "DIR")]
        dir: Option<PathBuf>,
    },
    /// Explain what a certificate is good for. The exit code is 1 if it is not valid now
    Show {
        /// The certificate
        file: PathBuf,
    },
}

/// The directory of the CA and of new files.
#[derive(Debug, Args)]
struct Place {
    /// Directory of the CA and of new files
    #[arg(long, value_name = "DIR", default_value = ".")]
    dir: PathBuf,
}

impl CertsCommand {
    pub(crate) fn run(self) -> Result<Outcome, Failure> {
        let now = SystemTime::now();
        match self.task {
            Task::Init { place } => init(&place.dir, now),
            Task::Node { hosts, place } => {
                let subject = Subject::node(&hosts)?;
                let (made, pair) = make(&place.dir, &subject, now)?;
                Ok(told(&made, &pair, node_lines(&place.dir, &subject, &pair)))
            }
            Task::Client { name, place } => {
                let (made, pair) = make(&place.dir, &Subject::client(&name)?, now)?;
                Ok(told(&made, &pair, client_lines(&place.dir, &pair)))
            }
            Task::Renew { more, .. } if !more.is_empty() => Err(invalid(
                format!(
                    "{} files were given, but `certs renew` takes one",
                    more.len() + 1
                ),
                RENEW_ALL,
            )),
            Task::Renew { file, dir, .. } => {
                let own_dir = file.parent().unwrap_or(Path::new("."));
                renew(&file, dir.as_deref().unwrap_or(own_dir), now)
            }
            Task::Show { file } => show::run(&file, now),
        }
    }
}

fn init(dir: &Path, now: SystemTime) -> Result<Outcome, Failure> {
    let pair = Pair::of_authority(dir);
    pair.check_free()?;
    let host = dns_lookup::get_hostname().unwrap_or_default();
    let made = Authority::create(&host, now)?;
    pair.write(&made)?;
    let (certificate, key) = (pair.certificate.display(), pair.key.display());
    let dir = option(dir);
    let lines = vec![
        String::new(),
        format!("{certificate} is for everybody: programs and nodes trust what it signed."),
        format!("{key} is secret: whoever has it can make certificates."),
        String::new(),
        "Next, make a certificate for each name server:".to_owned(),
        format!("  nsctl certs node HOST{dir}"),
    ];
    Ok(told(&made, &pair, lines))
}

/// Makes and writes a key and a certificate of the CA in `dir`.
fn make(dir: &Path, subject: &Subject, now: SystemTime) -> Result<(Made, Pair), Failure> {
    let authority = Authority::read(&Pair::of_authority(dir), now)?;
    let pair = Pair::new(dir, subject.name());
    pair.check_free()?;
    let made = authority.issue(subject, now)?;
    pair.write(&made)?;
    Ok((made, pair))
}

fn renew(file: &Path, dir: &Path, now: SystemTime) -> Result<Outcome, Failure> {
    let ca = Pair::of_authority(dir);
    if ca.certificate.exists() && !ca.key.exists() {
        return Err(failed(
            format!(
                "the key of the CA is not here: {} does not exist",
                ca.key.display()
            ),
            &format!("--dir DIR names the directory that has it. {RENEW_ALL}"),
        ));
    }
    let authority = Authority::read(&ca, now)?;
    let (subject, pair) = certificates::subject(file)?;
    let made = authority.issue_again(&subject, &pair.key, now)?;
    pair.replace_certificate(&made)?;
    let lines = vec!["A running hearthd that reads this file uses it within seconds. If it has a copy, replace that too.".to_owned()];
    Ok(told(&made, &pair, lines))
}

fn told(made: &Made, pair: &Pair, more: Vec<String>) -> Outcome {
    let (certificate, key) = (pair.certificate.display(), pair.key.display());
    let until = date(made.not_after);
    let names = made.names.join(", ");
    let mut lines = vec![format!("Wrote {certificate}: {names}, valid until {until}")];
    if made.key.is_some() {
        lines.push(format!("Wrote {key}"));
    }
    lines.extend(more);
    Outcome::report(
        lines,
        json!({
            "certificate": certificate.to_string(),
            "key": key.to_string(),
            "names": made.names,
            "valid_until": until,
        }),
    )
}

fn node_lines(dir: &Path, subject: &Subject, pair: &Pair) -> Vec<String> {
    let (certificate, key) = (pair.certificate.display(), pair.key.display());
    let authority = Pair::of_authority(dir).certificate;
    let authority = authority.display();
    vec![
        String::new(),
        "Start the name server with it:".to_owned(),
        format!(
            "  hearthd -n {} --tls-cert {certificate} --tls-key {key}",
            subject.name()
        ),
        "In a cluster, TLS between the nodes needs these options as well:".to_owned(),
        format!("  --peer-tls-cert {certificate} --peer-tls-key {key} --peer-tls-ca {authority}"),
        "Pyro programs and nsctl need these variables:".to_owned(),
        trust_line(&authority.to_string()),
    ]
}

fn trust_line(authority: &str) -> String {
    format!(
        "  {}",
        set_variables(&[("PYRO_SSL", "1"), ("PYRO_SSL_CACERTS", authority)])
    )
}

fn client_lines(dir: &Path, pair: &Pair) -> Vec<String> {
    let (certificate, key) = (pair.certificate.display(), pair.key.display());
    let authority = Pair::of_authority(dir).certificate;
    let authority = authority.display();
    vec![
        String::new(),
        "The program needs these variables:".to_owned(),
        trust_line(&authority.to_string()),
        format!(
            "  {}",
            set_variables(&[
                ("PYRO_SSL_CLIENTCERT", &certificate.to_string()),
                ("PYRO_SSL_CLIENTKEY", &key.to_string())
            ])
        ),
        "A name server demands certificates of its clients with this option:".to_owned(),
        format!("  --tls-client-ca {authority}"),
    ]
}

/// Returns the option that selects `dir`, if it is not the default.
fn option(dir: &Path) -> String {
    match dir == Path::new(".") {
        true => String::new(),
        false => format!(" --dir {}", dir.display()),
    }
}
