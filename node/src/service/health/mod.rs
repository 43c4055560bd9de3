//! The health of names, as the replicated marks of their daemons and objects give it.

use std::str::FromStr;
use std::sync::OnceLock;
use std::time::SystemTime;

use serde::Serialize;
use utoipa::ToSchema;

use super::Service;
use crate::config::HealthCheck;

/// The state of the object behind a name
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = HealthState)]
pub(crate) enum Health {
    Healthy,
    Unhealthy,
    #[default]
    Unknown,
}

impl Health {
    pub(crate) const ALL: [Self; 3] = [Self::Healthy, Self::Unhealthy, Self::Unknown];

    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Unhealthy => "unhealthy",
            Self::Unknown => "unknown",
        }
    }
}

impl FromStr for Health {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let state = Self::ALL.into_iter().find(|state| state.as_str() == text);
        state.ok_or_else(|| {
            let text = crate::logging::excerpt(text);
            format!("invalid health '{text}': expected healthy, unhealthy or unknown")
        })
    }
}

/// The health of one name.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct NameHealth {
    pub(crate) state: Health,
    /// The time of the last transition, by the clock of the node that led then. `None` while the state is unknown.
    pub(crate) since: Option<SystemTime>,
    /// The reason for which the name is unhealthy.
    pub(crate) reason: Option<String>,
}

/// The health checks of names
#[derive(Debug, Default, Serialize, ToSchema)]
pub(crate) struct HealthSummary {
    #[schema(pattern = "^(off|tcp|pyro)$")]
    check: &'static str,
    unhealthy_daemons: usize,
    /// Differs after each transition
    changed: String,
}

/// What the service keeps about health.
#[derive(Debug, Default)]
pub(crate) struct Board {
    check: OnceLock<HealthCheck>,
}

/// The health of all names at one moment. Cheap to clone, and any thread may use it.
#[derive(Debug, Clone)]
pub(crate) struct HealthView {
    check: Option<HealthCheck>,
}

impl HealthView {
    /// Returns the health of a name with this URI.
    pub(crate) fn of(&self, _uri: &str) -> NameHealth {
        NameHealth::default()
    }

    pub(crate) fn summary(&self) -> HealthSummary {
        HealthSummary {
            check: HealthCheck::word(self.check),
            ..HealthSummary::default()
        }
    }
}

impl Service {
    /// Records this node's `--health-check`. Without one, the health of all names is unknown here.
    pub(crate) fn set_health_check(&self, check: Option<HealthCheck>) {
        if let Some(check) = check {
            let _ = self.health.check.set(check);
        }
    }

    /// Returns the health of names as this node knows it now. Cheap.
    pub(crate) fn health_view(&self) -> HealthView {
        HealthView {
            check: self.health.check.get().copied(),
        }
    }
}
