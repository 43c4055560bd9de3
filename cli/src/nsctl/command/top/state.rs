//! What the view shows, and how reports and keys change it. Draws nothing and asks nobody; the time comes in.

use std::time::{Duration, Instant};

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use hearth_cli::{Change, MemberStatus, Record};

use super::details::{self, Details};
use super::finder::{NAME_COUNT_MAX, Names};
use super::reporter::{Loss, News, Report, Survey, Wishes};

/// Number of changes that are kept.
const CHANGE_COUNT_MAX: usize = 500;

/// Number of names by which a search grows when one scrolls.
const NAME_PAGE_LEN: usize = 200;

/// Number of rows by which the page keys move.
const PAGE_LEN: isize = 10;

/// Maximum number of characters in the search box.
const SEARCH_LEN_MAX: usize = 500;

/// The lists, in the order in which Tab visits them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pane {
    Names,
    Changes,
    Nodes,
}

impl Pane {
    const fn next(self) -> Self {
        match self {
            Self::Names => Self::Changes,
            Self::Changes => Self::Nodes,
            Self::Nodes => Self::Names,
        }
    }
}

/// A text in place of the lists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Overlay {
    Help,
    /// The details of one entry, as it was when they were opened: the rows may change meanwhile.
    Details(Box<Details>),
}

/// What a key asks of the terminal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Deed {
    Quit,
    /// To copy this text to the clipboard.
    Copy(String),
    /// To stop the process until the shell continues it.
    Suspend,
    /// To draw everything anew.
    Redraw,
}

/// The frequency of changes.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Rate {
    pub(super) per_second: f64,
    /// True if there were more changes than were counted.
    pub(super) is_at_least: bool,
}

/// The selected row of a list. It stays on its entry when rows come and go. If the entry goes, its place remains.
#[derive(Debug, Clone, Default)]
pub(super) struct Selection<K> {
    key: Option<K>,
    index: usize,
}

impl<K: Clone + PartialEq> Selection<K> {
    /// The index of the selected row; 0 if there are no rows.
    pub(super) const fn index(&self) -> usize {
        self.index
    }

    fn settle<T>(&mut self, rows: &[T], key_of: impl Fn(&T) -> &K) {
        let found = rows
            .iter()
            .position(|row| Some(key_of(row)) == self.key.as_ref());
        let index = found.unwrap_or(self.index);
        self.move_to(index, rows, key_of);
    }

    fn move_to<T>(&mut self, index: usize, rows: &[T], key_of: impl Fn(&T) -> &K) {
        self.index = index.min(rows.len().saturating_sub(1));
        // A list that is empty for a moment does not make the view forget.
        if let Some(row) = rows.get(self.index) {
            self.key = Some(key_of(row).clone());
        }
    }
}

/// Everything that the view shows.
#[derive(Debug)]
pub(super) struct State {
    /// `nsctl` with the options that reach this cluster, for the commands that the view shows.
    pub(super) nsctl: Vec<String>,
    pub(super) has_colours: bool,
    /// True if nobody can press a key, because the view is printed once.
    pub(super) is_printed: bool,
    pub(super) survey: Survey,
    pub(super) rate: Option<Rate>,
    pub(super) names: Names,
    /// The reason why `names` is not the result of the current search.
    pub(super) search_fault: Option<String>,
    /// The latest changes, the last one first.
    pub(super) changes: Vec<Change>,
    /// The time since which no endpoint answers, and the last attempt.
    pub(super) loss: Option<(Instant, Loss)>,
    pub(super) search: String,
    pub(super) is_typing: bool,
    pub(super) is_paused: bool,
    /// True if numbers are shown to the last digit and without separators.
    pub(super) is_raw: bool,
    pub(super) overlay: Option<Overlay>,
    /// Number of lines of the overlay above the screen.
    pub(super) scroll: usize,
    /// The answer to the last key, in place of the list of keys.
    pub(super) notice: Option<String>,
    pub(super) pane: Pane,
    pub(super) node: Selection<u64>,
    pub(super) name: Selection<String>,
    pub(super) change: Selection<String>,
}

impl State {
    /// Creates the view of the first survey.
    pub(super) fn new(
        nsctl: Vec<String>,
        has_colours: bool,
        search: String,
        survey: Survey,
    ) -> Self {
        let mut state = Self {
            nsctl,
            has_colours,
            is_printed: false,
            rate: None,
            names: Names::default(),
            search_fault: None,
            changes: Vec::new(),
            loss: None,
            search,
            is_typing: false,
            is_paused: false,
            is_raw: false,
            overlay: None,
            scroll: 0,
            notice: None,
            pane: Pane::Names,
            node: Selection::default(),
            name: Selection::default(),
            change: Selection::default(),
            survey: survey.clone(),
        };
        state.take_survey(survey);
        state
    }

    /// What the reporter is to do.
    pub(super) fn wishes(&self) -> Wishes {
        // The next page comes before the selection is at the end of the last one.
        let page_count = (self.name.index() + NAME_PAGE_LEN / 4) / NAME_PAGE_LEN + 1;
        Wishes {
            search: self.search.clone(),
            name_count: (page_count * NAME_PAGE_LEN).min(NAME_COUNT_MAX),
            is_paused: self.is_paused,
        }
    }

    /// Takes over a report that came at the time `now`.
    pub(super) fn take(&mut self, report: Report, now: Instant) {
        match report {
            Report::Survey(survey) => self.take_survey(*survey),
            Report::Names(Ok(names)) => {
                self.names = names;
                self.search_fault = None;
                self.name.settle(&self.names.names, |name| &name.name);
            }
            // The list stays as it is.
            Report::Names(Err(reason)) => self.search_fault = Some(reason),
            Report::Loss(loss) => {
                let since = self.loss.as_ref().map_or(now, |(since, _)| *since);
                self.loss = Some((since, loss));
            }
        }
    }

    fn take_survey(&mut self, mut survey: Survey) {
        self.loss = None;
        survey.status.members.sort_by_key(|member| member.id);
        let elapsed = survey.at.saturating_duration_since(self.survey.at);
        self.rate = rate(&survey.news, elapsed);
        let mut changes = std::mem::take(&mut survey.news.changes);
        changes.reverse();
        if !survey.news.is_history {
            changes.append(&mut self.changes);
        }
        changes.truncate(CHANGE_COUNT_MAX);
        self.changes = changes;
        self.survey = survey;
        self.node
            .settle(&self.survey.status.members, |node| &node.id);
        // At the top, the selection is on the latest change, whichever that is.
        if self.change.index > 0 {
            self.change.settle(&self.changes, |change| &change.revision);
        }
    }

    /// Carries out a key, and returns what only the terminal can do.
    pub(super) fn press(&mut self, key: KeyEvent) -> Option<Deed> {
        self.notice = None;
        if key.modifiers.contains(KeyModifiers::CONTROL) {
            match key.code {
                KeyCode::Char('c') => return Some(Deed::Quit),
                KeyCode::Char('z') => return Some(Deed::Suspend),
                KeyCode::Char('l') => return Some(Deed::Redraw),
                KeyCode::Char('u') if self.is_typing => self.edit_search(String::clear),
                _ => {}
            }
            return None;
        }
        match key.code {
            KeyCode::Up => self.step(-1),
            KeyCode::Down => self.step(1),
            KeyCode::PageUp => self.step(-PAGE_LEN),
            KeyCode::PageDown => self.step(PAGE_LEN),
            KeyCode::Home => self.step(isize::MIN),
            KeyCode::End => self.step(isize::MAX),
            code if self.is_typing => self.type_in(code),
            KeyCode::Char('q') => return Some(Deed::Quit),
            KeyCode::Char('c') => return self.copy(),
            code => self.press_plain(code),
        }
        None
    }

    fn press_plain(&mut self, code: KeyCode) {
        match code {
            KeyCode::Esc if self.overlay.is_some() => self.overlay = None,
            KeyCode::Esc => self.edit_search(String::clear),
            KeyCode::Char('?') => self.toggle(Overlay::Help),
            KeyCode::Enter if self.overlay.is_some() => self.overlay = None,
            KeyCode::Enter => {
                if let Some(details) = self.selected_details() {
                    self.toggle(Overlay::Details(Box::new(details)));
                }
            }
            KeyCode::Char('/') => {
                self.overlay = None;
                self.pane = Pane::Names;
                self.is_typing = true;
            }
            KeyCode::Char('b') => self.is_raw = !self.is_raw,
            KeyCode::Char(' ') => self.is_paused = !self.is_paused,
            KeyCode::Char('k') => self.step(-1),
            KeyCode::Char('j') => self.step(1),
            KeyCode::Tab => self.pane = self.pane.next(),
            KeyCode::BackTab => self.pane = self.pane.next().next(),
            _ => {}
        }
    }

    /// Carries out a key while the cursor is in the search box.
    fn type_in(&mut self, code: KeyCode) {
        match code {
            KeyCode::Char(character) if self.search.chars().count() < SEARCH_LEN_MAX => {
                self.edit_search(|search| search.push(character));
            }
            KeyCode::Backspace => self.edit_search(|search| {
                search.pop();
            }),
            KeyCode::Esc => {
                self.edit_search(String::clear);
                self.is_typing = false;
            }
            KeyCode::Enter | KeyCode::Tab => self.is_typing = false,
            _ => {}
        }
    }

    fn edit_search(&mut self, edit: impl FnOnce(&mut String)) {
        edit(&mut self.search);
        // Other names come, and the best ones are at the top.
        self.name = Selection::default();
    }

    fn toggle(&mut self, overlay: Overlay) {
        self.scroll = 0;
        self.overlay = match self.overlay.take() {
            Some(open) if open == overlay => None,
            _ => Some(overlay),
        };
    }

    /// Moves the selection, or the text of an overlay.
    fn step(&mut self, by: isize) {
        if self.overlay.is_some() {
            // Their number depends on the width of the screen, so the end is found when they are drawn.
            let by = by.clamp(-PAGE_LEN, PAGE_LEN);
            self.scroll = self.scroll.saturating_add_signed(by);
            return;
        }
        let to = |index: usize| index.saturating_add_signed(by);
        match self.pane {
            Pane::Names => {
                let names = &self.names.names;
                self.name
                    .move_to(to(self.name.index), names, |name| &name.name);
            }
            Pane::Changes => {
                let index = to(self.change.index);
                self.change
                    .move_to(index, &self.changes, |change| &change.revision);
            }
            Pane::Nodes => {
                let nodes = &self.survey.status.members;
                self.node
                    .move_to(to(self.node.index), nodes, |node| &node.id);
            }
        }
    }

    /// Returns the details of the selected entry; `None` if its list is empty.
    fn selected_details(&self) -> Option<Details> {
        let nsctl = &self.nsctl;
        Some(match self.pane {
            Pane::Names => details::of_name(&self.survey, self.selected_name()?, nsctl),
            Pane::Changes => details::of_change(self.selected_change()?, nsctl),
            Pane::Nodes => details::of_node(&self.survey, self.selected_node()?, nsctl),
        })
    }

    fn copy(&mut self) -> Option<Deed> {
        let uri = match &self.overlay {
            Some(Overlay::Details(details)) => details.uri.clone(),
            _ => self.selected_details().and_then(|it| it.uri),
        };
        if uri.is_none() {
            self.notice = Some("nothing to copy here".to_owned());
        }
        uri.map(Deed::Copy)
    }

    /// Returns true if the selected row of this list is marked.
    pub(super) fn has_focus(&self, pane: Pane) -> bool {
        self.pane == pane && !self.is_printed
    }

    pub(super) fn selected_name(&self) -> Option<&Record> {
        self.names.names.get(self.name.index)
    }

    pub(super) fn selected_change(&self) -> Option<&Change> {
        self.changes.get(self.change.index)
    }

    pub(super) fn selected_node(&self) -> Option<&MemberStatus> {
        self.survey.status.members.get(self.node.index)
    }
}

fn rate(news: &News, elapsed: Duration) -> Option<Rate> {
    let is_known = news.revision.is_some() && !news.is_history && !elapsed.is_zero();
    is_known.then(|| Rate {
        per_second: news.changes.len() as f64 / elapsed.as_secs_f64(),
        is_at_least: news.has_gap,
    })
}
