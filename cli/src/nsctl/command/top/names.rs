//! Draws the table of names. The name and the host come first; tags and the object id get the columns that remain.

use std::time::SystemTime;

use hearth_cli::FoundName;
use hearth_text::split_uri;

use super::canvas::{Canvas, Column, Rows, Tone};
use super::numbers::age;
use super::state::{Pane, State};
use super::visible::{excerpt, visible, width};

/// Number of columns from which on the table has ages.
const AGE_FROM_WIDTH: u16 = 60;
const AGE_WIDTH: u16 = 6;

/// Number of columns up to which a name or an address has precedence over tags.
const TEXT_WIDTH_MAX: u16 = 44;

/// Number of columns of the tags that have precedence over the object id, and of that id.
const TAGS_WIDTH: u16 = 16;
const OBJECT_WIDTH: u16 = 11;

pub(super) fn draw_names(state: &State, tone: Tone, canvas: &mut Canvas<'_>) {
    let names = &state.names.names;
    let widest = |text_of: fn(&FoundName) -> &str| {
        let widths = names.iter().map(|it| shown_width(text_of(it)));
        widths.fold(4, u16::max) + 1
    };
    let (name_wish, host_wish) = (widest(|it| &it.name), widest(|it| split_uri(&it.uri).1));
    let age = AGE_WIDTH * u16::from(canvas.area.width >= AGE_FROM_WIDTH);
    // Without the marker and the gaps.
    let free = canvas.area.width.saturating_sub(5 + age);
    let host = host_wish.min(free.saturating_sub(name_wish).max(free / 2));
    let name = name_wish.min(free - host);
    let rest = free - host - name;
    let object = OBJECT_WIDTH * u16::from(rest > OBJECT_WIDTH + TAGS_WIDTH);
    let tags = rest.saturating_sub(object + u16::from(object > 0));
    let columns = [
        Column::text("NAME", name),
        Column::text("HOST", host),
        Column::text("OBJECT", object),
        Column {
            is_number: true,
            ..Column::text("AGE", age)
        },
        Column::text("TAGS", if tags < 4 { 0 } else { tags }),
    ];
    let now = SystemTime::now();
    let row = |found: &FoundName| {
        let (id, address) = split_uri(&found.uri);
        let some_tags = found.metadata.iter().take(usize::from(tags));
        let some_tags: Vec<String> = some_tags.map(|tag| excerpt(tag, tags)).collect();
        let cells = vec![
            excerpt(&found.name, name),
            with_port(address, host),
            excerpt(id, object),
            age_of(found, now),
            some_tags.join(" "),
        ];
        (tone, cells)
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

/// Returns the time since the last change of a name, by the clocks of its node and of this machine.
fn age_of(found: &FoundName, now: SystemTime) -> String {
    let time = found.changed_at.as_deref();
    match time.map(humantime::parse_rfc3339) {
        Some(Ok(time)) => age(now.duration_since(time).unwrap_or_default()),
        _ => "-".to_owned(),
    }
}
