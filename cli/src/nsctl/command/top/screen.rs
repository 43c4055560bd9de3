//! Draws a state: what is wrong first, then the nodes, the rates, the names and the changes. There are three layouts:
//! narrow ones have fewer columns, and wide ones have names and changes side by side.

use std::time::{Duration, Instant};

use hearth_admin::findings::Kind;
use hearth_cli::{Change, MemberStatus};
use ratatui::buffer::Buffer;
use ratatui::layout::Position;

use super::canvas::{Canvas, Column, Rows, Tone};
use super::commands::shell_lines;
use super::details::DETAIL_LEN_MAX;
use super::names::draw_names;
use super::numbers::{bytes, count};
use super::state::{Overlay, Pane, State};
use super::visible::{excerpt, visible, width, wrapped};
use crate::nsctl::health_status::is_pending;
use crate::nsctl::members::{MemberState, address_cell};
use crate::nsctl::output::counted;

/// Number of columns below which the layout is the narrow one.
const MEDIUM_WIDTH: u16 = 60;
/// Number of columns from which on the layout is the wide one.
const WIDE_WIDTH: u16 = 120;

/// Maximum number of lines for the reason why the cluster is not healthy.
const REASON_LINE_COUNT_MAX: usize = 3;

/// Time after which a survey is old enough to say so.
const STALE_AFTER: Duration = Duration::from_secs(15);

/// The columns of the nodes, and the order in which they are left out on narrow screens, the last one first. The first
/// ones always stay.
const NODE_COLUMNS: [(&str, bool, u8); 10] = [
    ("ID", true, 0),
    ("ADDRESS", false, 4),
    ("ROLE", false, 0),
    ("VOTER", false, 6),
    ("TERM", true, 8),
    ("APPLIED", true, 5),
    ("LAG", true, 1),
    ("FREE", true, 3),
    ("VERSION", false, 7),
    ("STATE", false, 0),
];

const KEYS: &str = "q quit  / search  Enter details  c copy  Tab list  b raw  Space pause  ? help";
const NARROW_KEYS: &str = "q quit  / search  Enter more  ? help";
const TYPING_KEYS: &str = "Enter done  Esc clear";
const OVERLAY_KEYS: &str = "Esc back  c copy URI  Up Down scroll  q quit";

const HELP: &str = "\
/        search: words are parts of a name, a host or a tag, in any case;
         optics.* as in a shell, /regex/ as in Python, #tag, #this|that;
         health:unhealthy; quotes keep spaces and signs: #\"my tag\" \"#1\"
Esc      clears the search
Up Down  select (also k j, PageUp PageDown, Home End)
Tab      goes to the next list: names, changes, nodes
Enter    shows the selected entry, with the commands that change it
c        copies its URI, if the terminal allows programs to (OSC 52)
b        raw numbers
Space    pauses; changes are caught up with afterwards
Ctrl-L   draws the screen anew
Ctrl-Z   leaves for the shell; fg comes back
q        quits

LAG is the number of log entries that a node is behind the leader, and FREE the
space on its disk. At the top, the list of changes follows the latest one.
nsctl count is one higher: it includes Pyro.NameServer, the server's own name.";

/// Draws `state` into the whole buffer. Returns the place of the cursor, if it is in the search box.
pub(super) fn draw(state: &State, now: Instant, buffer: &mut Buffer) -> Option<Position> {
    let mut canvas = Canvas::new(buffer, state.has_colours);
    draw_keys(state, &mut canvas.take_bottom());
    draw_loss(state, now, &mut canvas);
    let is_hearth = !state.survey.is_of_pyro();
    if is_hearth {
        draw_health(state, &mut canvas);
    }
    draw_view(state, now, &mut canvas);
    if let Some(overlay) = &state.overlay {
        draw_overlay(overlay, state.scroll, &mut canvas);
        return None;
    }
    if is_hearth {
        let (height, members) = (canvas.area.height, &state.survey.status.members);
        let nodes_height = line_count(members.len()).min((height / 3).max(2));
        draw_nodes(state, &mut canvas.take_top(nodes_height));
    }
    draw_rates(state, &mut canvas);
    let cursor = draw_search(state, &mut canvas);
    let tone = tone_of(state, Tone::Plain);
    if state.survey.news.revision.is_none() && state.changes.is_empty() {
        // The server keeps no changes.
        draw_names(state, tone, &mut canvas);
        return cursor;
    }
    if canvas.area.width >= WIDE_WIDTH {
        let names_width = canvas.area.width / 10 * 7;
        draw_names(state, tone, &mut canvas.take_left(names_width, 2));
    } else {
        let height = canvas.area.height;
        // Without room for both, names come first.
        let names_height = if height < 8 {
            height
        } else {
            height - height / 3
        };
        // In a file, empty lines help nobody.
        let names_height = match state.is_printed {
            true => names_height.min(line_count(state.names.names.len())),
            false => names_height,
        };
        draw_names(state, tone, &mut canvas.take_top(names_height));
    }
    draw_changes(state, &mut canvas);
    cursor
}

/// Returns the number of lines of a table with this number of rows.
fn line_count(row_count: usize) -> u16 {
    u16::try_from(row_count)
        .unwrap_or(u16::MAX)
        .saturating_add(1)
}

fn draw_keys(state: &State, line: &mut Canvas<'_>) {
    let keys = match &state.notice {
        Some(notice) => notice.as_str(),
        None if state.is_printed => return,
        None if state.overlay.is_some() => OVERLAY_KEYS,
        None if state.is_typing => TYPING_KEYS,
        None if line.area.width < MEDIUM_WIDTH => NARROW_KEYS,
        None => KEYS,
    };
    line.line(keys, Tone::Faint);
}

/// Says that no node answers, since when, and what is tried next.
fn draw_loss(state: &State, now: Instant, canvas: &mut Canvas<'_>) {
    let Some((since, loss)) = &state.loss else {
        return;
    };
    let seconds = now.saturating_duration_since(*since).as_secs();
    let text = format!(
        "! NO ANSWER for {seconds} s; what is below is old. Next try: {}",
        loss.next
    );
    canvas.line(&text, Tone::Bad);
    for reason in &loss.reasons {
        canvas.line(&format!("  {reason}"), Tone::Plain);
    }
    let current = &state.survey.address;
    let members = state.survey.status.members.iter();
    let others: Vec<&str> = members
        .filter_map(|member| state.survey.client_address(member))
        .filter(|address| address != current)
        .collect();
    if !loss.tries_members && loss.reasons.len() == 1 && !others.is_empty() {
        let others = others.join(",");
        canvas.line(&format!("  other nodes: --endpoints {others}"), Tone::Plain);
    }
}

fn draw_health(state: &State, canvas: &mut Canvas<'_>) {
    let health = &state.survey.health;
    let margin = margin(&state.survey.status.members, health);
    if health.healthy {
        let text = match health.alarms.as_slice() {
            [] => format!("healthy: {margin}"),
            alarms => format!("healthy: {margin}; {}", alarms.join("; ")),
        };
        canvas.line(&text, tone_of(state, Tone::Good));
        return;
    }
    let reason = &health.reason;
    let text = match health.findings.first().map(|it| it.kind) {
        Some(Kind::NoMajority) => format!("! {}", reason.replacen("no majority", "NO MAJORITY", 1)),
        _ => format!("! NOT HEALTHY: {margin}; {reason}"),
    };
    let text = visible(&text, DETAIL_LEN_MAX);
    let lines = wrapped(&text, usize::from(canvas.area.width).max(1));
    let (shown, rest) = lines.split_at(lines.len().min(REASON_LINE_COUNT_MAX));
    for (index, line) in shown.iter().enumerate() {
        let is_cut = index + 1 == REASON_LINE_COUNT_MAX && !rest.is_empty();
        let end = if is_cut { " …" } else { "" };
        canvas.line(&format!("{line}{end}"), tone_of(state, Tone::Bad));
    }
}

/// Says how many voters are ready, and how many more may fail.
fn margin(members: &[MemberStatus], health: &hearth_cli::Health) -> String {
    let (voter_count, ready_count) = (health.voters, health.voters_ready);
    let node = match voter_count < members.len() {
        true => "voting node",
        false => "node",
    };
    let nodes = format!("{ready_count} of {voter_count} {node}s");
    match health.may_fail {
        _ if voter_count == 1 => format!("single {node}; it must not fail"),
        _ if ready_count <= voter_count / 2 => format!("{nodes} ready, too few"),
        _ if is_pending(health) => format!("{nodes}; not yet known how many may fail"),
        0 => format!("{nodes}; none may fail"),
        spare_count => format!("{nodes}; {spare_count} may fail"),
    }
}

/// Says whose view this is, and how old.
fn draw_view(state: &State, now: Instant, canvas: &mut Canvas<'_>) {
    let survey = &state.survey;
    let status = &survey.status;
    let node = status
        .answered_by
        .map_or_else(|| survey.address.clone(), |id| format!("node {id}"));
    let revision = match &survey.news.revision {
        Some(revision) => format!("revision {revision}"),
        None => format!("log entry {}", or_unknown(survey.applied(), state.is_raw)),
    };
    let mut text = match canvas.area.width < MEDIUM_WIDTH {
        _ if survey.is_of_pyro() => format!("{node} is not Hearth, and tells only its names"),
        true => format!("as seen by {node}, {revision}"),
        false => format!(
            "cluster {}, as seen by {node} ({}), {revision}",
            status.cluster, survey.address
        ),
    };
    let age = now.saturating_duration_since(survey.at);
    if state.is_paused {
        text.insert_str(0, "PAUSED  ");
    } else if age >= STALE_AFTER {
        text.push_str(&format!(", {} s ago", age.as_secs()));
    }
    canvas.line(&text, tone_of(state, Tone::Plain));
}

fn draw_nodes(state: &State, canvas: &mut Canvas<'_>) {
    let row = |member| {
        let cells = node_cells(state, member);
        (node_tone(state, member), cells)
    };
    let rows = Vec::from_iter(state.survey.status.members.iter().map(row));
    let mut columns = Vec::new();
    for (index, (title, is_number, _)) in NODE_COLUMNS.into_iter().enumerate() {
        let cells = rows.iter().filter_map(|(_, cells)| cells.get(index));
        let widest = cells.map(|cell| width(cell)).max().unwrap_or(0);
        columns.push(Column {
            title,
            width: u16::try_from(widest.max(title.len())).unwrap_or(u16::MAX),
            is_number,
        });
    }
    let mut optional = Vec::from_iter((0..columns.len()).filter(|&it| NODE_COLUMNS[it].2 > 0));
    optional.sort_by_key(|&it| NODE_COLUMNS[it].2);
    let width_of_all = |columns: &[Column]| {
        let shown = columns.iter().filter(|it| it.width > 0);
        shown.map(|it| usize::from(it.width) + 1).sum::<usize>() + 1
    };
    while width_of_all(&columns) > usize::from(canvas.area.width)
        && let Some(index) = optional.pop()
    {
        columns[index].width = 0;
    }
    let rows = Rows {
        rows,
        selected: state.node.index(),
        has_focus: state.has_focus(Pane::Nodes),
    };
    canvas.table(&columns, &rows);
}

/// Returns the cells of a node, in the order of [`NODE_COLUMNS`].
fn node_cells(state: &State, member: &MemberStatus) -> Vec<String> {
    let is_raw = state.is_raw;
    let address = address_cell(member, &state.survey.status, &state.survey.address);
    let role = match (member.role, member.voter) {
        (Some(role), _) => role.to_string(),
        (None, true) => "voter".to_owned(),
        (None, false) => "learner".to_owned(),
    };
    vec![
        member.id.to_string(),
        visible(address.unwrap_or("?"), 60),
        role,
        if member.voter { "yes" } else { "no" }.to_owned(),
        or_unknown(member.term, is_raw),
        or_unknown(member.last_applied, is_raw),
        or_unknown(member.lag.filter(|_| member.reachable), is_raw),
        member
            .disk_free
            .map_or_else(|| "-".to_owned(), |free| bytes(free, is_raw)),
        visible(member.version.as_deref().unwrap_or("-"), 20),
        state_text(member),
    ]
}

/// Returns a node's state, and the number of its alarms if it has any.
fn state_text(member: &MemberStatus) -> String {
    let state = MemberState::of(member);
    match member.alarms.len() {
        0 => state.to_string(),
        alarm_count => format!("{state}, {}", counted(alarm_count, "alarm")),
    }
}

fn node_tone(state: &State, member: &MemberStatus) -> Tone {
    let is_well = MemberState::of(member) == MemberState::Ready && member.alarms.is_empty();
    tone_of(state, if is_well { Tone::Plain } else { Tone::Bad })
}

fn draw_rates(state: &State, canvas: &mut Canvas<'_>) {
    let changes = match (&state.rate, &state.survey.news.revision) {
        (Some(rate), _) => {
            let more = if rate.is_at_least { "more than " } else { "" };
            format!(", {more}{:.1} changes/s", rate.per_second)
        }
        (None, Some(_)) => ", … changes/s".to_owned(),
        (None, None) if state.survey.is_of_pyro() => String::new(),
        (None, None) => ", no changes kept (hearthd --http PORT)".to_owned(),
    };
    let members = state.survey.status.members.iter();
    let names = members.filter_map(|member| member.name_count).max();
    let names = names.unwrap_or(state.names.registered);
    let noun = if names == 1 { "name" } else { "names" };
    let names = count(names, state.is_raw);
    let unhealthy = match state.survey.unhealthy_count() {
        0 => String::new(),
        count => format!(", {}", counted(count, "unhealthy daemon")),
    };
    let text = format!("{names} {noun} (+ Pyro.NameServer){unhealthy}{changes}");
    canvas.line(&text, tone_of(state, Tone::Strong));
}

/// Draws the search box and what it found. Returns the place of the cursor, if it is there.
fn draw_search(state: &State, canvas: &mut Canvas<'_>) -> Option<Position> {
    let names = &state.names;
    let number = |number| count(number, state.is_raw);
    let shown_count = names.names.len() as u64;
    let result = match &state.search_fault {
        Some(fault) => format!("! {fault}"),
        None if names.is_searching => format!("searching, {shown_count} so far"),
        None => {
            let more = if names.total_is_exact {
                ""
            } else {
                "at least "
            };
            let mut text = format!(
                "{more}{} of {}",
                number(names.total),
                number(names.registered)
            );
            if shown_count < names.total {
                text.push_str(&format!(", showing 1-{shown_count}"));
            }
            text
        }
    };
    let tone = match state.search_fault {
        Some(_) => Tone::Bad,
        None => Tone::Plain,
    };
    if state.search.is_empty() && !state.is_typing {
        canvas.line(&format!("names: {result}"), tone);
        return None;
    }
    let mut line = canvas.take_top(1);
    let area = line.area;
    // The end of a long search is where one types.
    let box_width = usize::from(area.width / 2).max(3);
    let mut search = visible(&state.search, usize::MAX);
    while width(&search) + 3 > box_width {
        search.remove(0);
    }
    let text = format!("/ {search}");
    let text_width = u16::try_from(width(&text)).unwrap_or(u16::MAX);
    line.take_left(text_width, 2).line(&text, Tone::Strong);
    line.line(&result, tone);
    let is_visible = state.is_typing && area.height > 0 && text_width < area.width;
    is_visible.then(|| Position::new(area.x + text_width, area.y))
}

fn draw_changes(state: &State, canvas: &mut Canvas<'_>) {
    let free = canvas.area.width.saturating_sub(6);
    // `register` is the longest of them.
    let event = free.min(8);
    // Revisions are ASCII, and those of one registry have about the same length.
    let is_long = state
        .survey
        .news
        .revision
        .as_ref()
        .is_some_and(|it| it.len() > 12);
    let revision = match (free < 50, is_long) {
        (true, _) => 0,
        (false, false) => 12,
        (false, true) => 20,
    };
    let rest = free.saturating_sub(event + revision);
    let columns = [
        Column::text("CHANGE", event),
        Column::text("NAME", rest),
        Column::text("REVISION", revision),
    ];
    let row = |change: &Change| {
        let cells = vec![
            excerpt(&change.event, event),
            excerpt(&change.name, rest),
            excerpt(&change.revision, revision),
        ];
        (tone_of(state, Tone::Plain), cells)
    };
    let rows = Rows {
        rows: state.changes.iter().map(row).collect(),
        selected: state.change.index(),
        has_focus: state.has_focus(Pane::Changes),
    };
    canvas.table(&columns, &rows);
}

fn draw_overlay(overlay: &Overlay, scroll: usize, canvas: &mut Canvas<'_>) {
    let width_max = usize::from(canvas.area.width).max(1);
    let mut lines = Vec::new();
    match overlay {
        Overlay::Help => {
            for line in HELP.lines() {
                lines.extend(wrapped(line, width_max));
            }
        }
        Overlay::Details(details) => {
            for (label, text) in &details.facts {
                let text = visible(text, DETAIL_LEN_MAX);
                lines.extend(wrapped(&format!("{label:<12}{text}"), width_max));
            }
            lines.push(String::new());
            for command in &details.commands {
                lines.extend(shell_lines(command, width_max));
            }
        }
    }
    canvas.line("", Tone::Plain);
    let hidden_count = scroll.min(lines.len().saturating_sub(usize::from(canvas.area.height)));
    for line in lines.iter().skip(hidden_count) {
        canvas.line(line, Tone::Plain);
    }
}

/// Returns the tone of a text that a node reported: faint as long as no node answers.
fn tone_of(state: &State, tone: Tone) -> Tone {
    match state.loss {
        Some(_) => Tone::Faint,
        None => tone,
    }
}

fn or_unknown(number: Option<u64>, is_raw: bool) -> String {
    number.map_or_else(|| "-".to_owned(), |number| count(number, is_raw))
}
