//! The changes of the hosts' certificates.

use super::Renderer;
use crate::nsctl::certificates::{Made, reissued};
use crate::nsctl::failure::{Failure, failed};
use crate::nsctl::setup::render::expiry;
use crate::nsctl::setup::render::host_dir::Change;
use crate::nsctl::setup::spec::files::{ADMIN, NODE_PEM, PUBLIC_MODE};
use crate::nsctl::setup::spec::host::Host;

impl Renderer<'_> {
    /// Signs a host's certificate again if that was asked for, or if it does not cover the floating address. Returns the new one.
    pub(super) fn update_certificate(&mut self, host: &Host) -> Result<Option<Made>, Failure> {
        let renew = self.options.renew_certificates;
        let address = self.spec.floating_address_of(host);
        if address.is_none() && !renew {
            return Ok(None);
        }
        let name = &host.name;
        let path = self.root.join(name).join(NODE_PEM);
        match reissued(&path, &self.root.join(ADMIN), address, renew) {
            Ok(None) => Ok(None),
            Ok(Some(made)) => {
                self.renewed_until = Some(made.not_after);
                self.rendered
                    .edit(path, PUBLIC_MODE, made.certificate.clone());
                Ok(Some(made))
            }
            Err(Failure::Explained { reason, hint, .. }) if renew => {
                let hint = expiry::ca_warning(self.root, None).unwrap_or(format!(
                    "{hint}. Nothing was written; `nsctl certs renew FILE --dir DIR/{ADMIN}` renews a single certificate"
                ));
                let reason = format!("{name}/{NODE_PEM} cannot be renewed: {reason}");
                Err(failed(reason, &hint))
            }
            // Only warn, because the floating address works for clients without TLS. A site's own CA may have signed the certificate.
            Err(Failure::Explained { reason, .. }) => {
                if let Some(address) = address {
                    self.warn(format!(
                        "{name}/{NODE_PEM} cannot be made to cover {address}, which TLS clients need: {reason}"
                    ));
                }
                Ok(None)
            }
            Err(other) => Err(other),
        }
    }

    /// Returns the warnings about certificates that expire soon, and that this run has not renewed.
    pub(super) fn expiry_warnings(&self) -> Vec<String> {
        let dirs = self.rendered.dirs.iter();
        let not_renewed = dirs.filter(|dir| !dir.changes.contains(&Change::File(NODE_PEM)));
        let of_hosts = expiry::hosts_warning(self.root, not_renewed.map(|dir| &dir.host));
        let of_ca = expiry::ca_warning(self.root, self.renewed_until);
        of_hosts.into_iter().chain(of_ca).collect()
    }
}
