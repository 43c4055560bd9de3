//! The part of `cluster update` that concerns the hosts' certificates.

use crate::nsctl::certificates::{self as certs, Made};
use crate::nsctl::failure::Failure;
use crate::nsctl::setup::render::contents::CERTIFICATE;
use crate::nsctl::setup::render::expiry;
use crate::nsctl::setup::render::transaction::PUBLIC;
use crate::nsctl::setup::render::update::Work;
use crate::nsctl::setup::spec::host::{ADMIN, Node, failed};

impl Work<'_> {
    /// Makes a host's certificate again if it `renews`, or if that lacks the floating address. Returns the new one.
    pub(crate) fn update_certificate(
        &mut self,
        node: &Node,
        renews: bool,
    ) -> Result<Option<Made>, Failure> {
        let (name, file) = (&node.name, self.out.join(&node.name).join(CERTIFICATE));
        let address = self.plan.floating_of(node).map(|(address, _)| address);
        if address.is_none() && !renews {
            return Ok(None);
        }
        match (certs::reissued(&file, &self.out.join(ADMIN), address, renews), address) {
            (Ok(None), _) => Ok(None),
            (Ok(Some(made)), _) => {
                self.renewed_until = Some(made.not_after);
                self.write(file, PUBLIC, made.certificate.clone());
                Ok(Some(made))
            }
            (Err(Failure::Explained { reason, hint, .. }), _) if renews => Err(failed(
                format!("{name}/{CERTIFICATE} cannot be renewed: {reason}"),
                &expiry::of_authority(self.out, None).unwrap_or(format!(
                    "{hint}. Nothing was written; `nsctl certs renew FILE --dir DIR/{ADMIN}` renews a single certificate"
                )),
            )),
            (Err(Failure::Explained { reason, .. }), Some(address)) => {
                self.warn(format!("{name}/{CERTIFICATE} cannot be made to cover {address}, which TLS clients need: {reason}"));
                Ok(None)
            }
            (Err(other), _) => Err(other),
        }
    }

    /// Refuses certificates that keep nodes apart, and warns of those that expire.
    pub(crate) fn check_certificates(&mut self) -> Result<(), Failure> {
        let hosts = self.rollout.hosts.iter();
        let unrenewed = hosts.filter(|it| !it.changes.iter().any(|it| it == CERTIFICATE));
        let ending = [
            expiry::of_hosts(self.out, unrenewed.map(|it| &it.target.node)),
            expiry::of_authority(self.out, self.renewed_until),
        ];
        self.rollout.warnings.extend(self.peers.finish()?);
        self.rollout.warnings.extend(ending.into_iter().flatten());
        Ok(())
    }
}
