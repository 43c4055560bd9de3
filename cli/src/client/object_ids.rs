//! The ids of the objects that a name server serves.

/// Id of the object that every name server serves, and the name under which it lists itself.
pub const NAME_SERVER: &str = "Pyro.NameServer";

/// Id of the object that every Hearth node serves beside the name server.
pub const CLUSTER: &str = "Hearth.Cluster";

/// Id of the object that every Hearth node serves beside the name server.
pub const REGISTRY: &str = "Hearth.Registry";
