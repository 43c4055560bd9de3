//! The variables by which Kubernetes and Docker tell a container where a service is. A service named `hearth` gives
//! `HEARTH_PORT=tcp://10.96.0.7:9090`, `HEARTH_SERVICE_HOST` and more, which only look like settings.

use std::collections::BTreeMap;

/// Takes the variables of all services out of `environment`, and returns them.
pub(super) fn take_from(environment: &mut BTreeMap<String, String>) -> Vec<(String, String)> {
    let service = |(name, value): (&String, &String)| {
        let (protocol, _) = value.split_once("://")?;
        let service = name.strip_suffix("_PORT")?;
        matches!(protocol, "tcp" | "udp" | "sctp").then(|| format!("{service}_"))
    };
    let services: Vec<String> = environment.iter().filter_map(service).collect();
    let is_link = |name: &String, _: &mut String| {
        let mut rests = services.iter().filter_map(|it| name.strip_prefix(it));
        rests.any(|rest| {
            matches!(rest, "PORT" | "SERVICE_HOST" | "SERVICE_PORT" | "NAME")
                || ["PORT_", "SERVICE_PORT_", "ENV_"]
                    .iter()
                    .any(|it| rest.starts_with(it))
        })
    };
    environment.extract_if(.., is_link).collect()
}
