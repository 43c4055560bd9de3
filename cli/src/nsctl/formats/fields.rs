//! The fields that a record has beyond its entry and its revisions. `get`, `top`, and lists in JSON and CSV show them all
//! from one table.

use hearth_cli::{NameHealth, Record};

/// One field of a record.
pub(crate) struct Field {
    /// Its name in JSON and CSV.
    pub(crate) key: &'static str,
    /// Its name in `get` and `top`.
    pub(crate) label: &'static str,
    pub(crate) is_in_csv: bool,
    /// Whether a name uses the feature. If not, lists leave the field out.
    pub(crate) applies: fn(&Record) -> bool,
    pub(crate) value: fn(&Record) -> Option<&str>,
}

pub(crate) const FIELDS: &[Field] = &[
    Field {
        key: "lease",
        label: "lease",
        is_in_csv: true,
        applies: |record| record.lease.is_some(),
        value: |record| record.lease.as_deref(),
    },
    Field {
        key: "health",
        label: "health",
        is_in_csv: true,
        applies: is_checked,
        value: |record| Some(record.health.as_str()),
    },
    Field {
        key: "health_since",
        label: "since",
        is_in_csv: false,
        applies: is_checked,
        value: |record| record.health_since.as_deref(),
    },
    Field {
        key: "health_reason",
        label: "reason",
        is_in_csv: false,
        applies: is_checked,
        value: |record| record.health_reason.as_deref(),
    },
];

fn is_checked(record: &Record) -> bool {
    record.health != NameHealth::Unknown
}

/// Returns the label and the value of each field that has a value.
pub(crate) fn details(record: &Record) -> impl Iterator<Item = (&'static str, String)> {
    FIELDS
        .iter()
        .filter_map(|field| Some((field.label, (field.value)(record)?.to_owned())))
}
