//! Draws the table of names. The name and the host come first; tags and the object id get the columns that remain.

use std::time::SystemTime;

use hearth_cli::{NameHealth, Record};
use hearth_search::split_uri;

use super::canvas::{Canvas, Column, Rows, Tone};
use super::state::{Pane, State};
use super::visible::{excerpt, visible, width};

/// Number of columns from which on the table has ages.
const AGE_FROM_WIDTH: u16 = 60;
const AGE_WIDTH: u16 = 6;

/// Number of columns of the health without and with its age.
const HEALTH_WIDTH: (u16, u16) = (9, 16);

/// Number of columns up to which a name or an address has precedence over tags.
const TEXT_WIDTH_MAX: u16 = 44;

/// Number of columns of the tags that have precedence over the object id, and of that id.
const TAGS_WIDTH: u16 = 16;
const OBJECT_WIDTH: u16 = 11;

pub(super) fn draw_names(state: &State, tone: Tone, canvas: &mut Canvas<'_>) {
    let names = &state.names.names;
    let widest = |text_of: fn(&Record) -> &str| {
        let widths = names.iter().map(|it| shown_width(text_of(it)));
        widths.fold(4, u16::max) + 1
    };
    let (name_wish, host_wish) = (widest(|it| &it.name), widest(|it| split_uri(&it.uri).1));
    let age = AGE_WIDTH * u16::from(canvas.area.width >= AGE_FROM_WIDTH);
    let health = match names.iter().any(|it| it.health != NameHealth::Unknown) {
        false => 0,
        true if age == 0 => HEALTH_WIDTH.0,
        true => HEALTH_WIDTH.1,
    };
    // Without the marker and the gaps.
    let fixed = 5 + age + health + u16::from(health > 0);
    let free = canvas.area.width.saturating_sub(fixed);
    let host = host_wish.min(free.saturating_sub(name_wish).max(free / 2));
    let name = name_wish.min(free - host);
    let rest = free - host - name;
    let object = OBJECT_WIDTH * u16::from(rest > OBJECT_WIDTH + TAGS_WIDTH);
    let tags = rest.saturating_sub(object + u16::from(object > 0));
    let columns = [
        Column::text("NAME", name),
        Column::text("HOST", host),
        Column::text("HEALTH", health),
        Column::text("OBJECT", object),
        Column {
            is_number: true,
            ..Column::text("AGE", age)
        },
        Column::text("TAGS", if tags < 4 { 0 } else { tags }),
    ];
    let now = SystemTime::now();
    let row = |found: &Record| {
        let (id, address) = split_uri(&found.uri);
        let some_tags = found.metadata.iter().take(usize::from(tags));
        let some_tags: Vec<String> = some_tags.map(|tag| excerpt(tag, tags)).collect();
        let health = match age_of(found.health_since.as_deref(), now).filter(|_| age > 0) {
            Some(since) => format!("{} {since}", found.health),
            None => found.health.to_string(),
        };
        let cells = vec![
            excerpt(&found.name, name),
            with_port(address, host),
            health,
            excerpt(id, object),
            age_of(found.changed_at.as_deref(), now).unwrap_or_else(|| "-".to_owned()),
            some_tags.join(" "),
        ];
        let is_bad = found.health == NameHealth::Unhealthy && tone == Tone::Plain;
        (if is_bad { Tone::Bad } else { tone }, cells)
    };
    let rows = Rows {
        rows: names.iter().map(row).collect(),
        selected: state.name.index(),
        has_focus: state.has_focus(Pane::Names),
    };
    canvas.table(&columns, &rows);
}

/// Returns the number of columns of a text, up to [`TEXT_WIDTH_MAX`].
fn shown_width(text: &str) -> u16 {
    let shown = width(&visible(text, TEXT_WIDTH_MAX.into()));
    u16::try_from(shown).map_or(TEXT_WIDTH_MAX, |it| it.min(TEXT_WIDTH_MAX))
}

/// Returns an address for a column. If it is too long, the end of its host is left out, and not its port.
fn with_port(address: &str, column_width: u16) -> String {
    let room = usize::from(column_width);
    match address.rsplit_once(':') {
        Some((host, port))
            if address.len() > room
                && address.is_ascii()
                && port.len() + 8 < room
                && port.parse::<u16>().is_ok() =>
        {
            format!("{}…:{port}", &host[..room - port.len() - 2])
        }
        _ => excerpt(address, column_width),
    }
}

/// Returns the time since `time`, by the clocks of a node and of this machine.
fn age_of(time: Option<&str>, now: SystemTime) -> Option<String> {
    let time = humantime::parse_rfc3339(time?).ok()?;
    let age = now.duration_since(time).unwrap_or_default();
    Some(format!("{:#}", indicatif::HumanDuration(age)))
}
