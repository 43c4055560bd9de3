//! An area of the screen that is filled line by line, and tables in it. Every text passes through [`visible`] here, so
//! that no other part of the view has to remember it.

use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::style::{Color, Modifier, Style};

use super::visible::{visible, width};

/// Number of characters that are read for each column. A letter may have some marks, which take no column.
const CHARS_PER_COLUMN: usize = 8;

/// The meaning of a text. None depends on its colour alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Tone {
    Plain,
    /// A title or the value that matters.
    Strong,
    /// Old or less important.
    Faint,
    Good,
    Bad,
    Selected,
}

impl Tone {
    fn style(self, has_colours: bool) -> Style {
        let coloured = |colour| match has_colours {
            true => Style::new().fg(colour),
            false => Style::new(),
        };
        match self {
            Self::Plain => Style::new(),
            Self::Strong => Style::new().add_modifier(Modifier::BOLD),
            Self::Faint => Style::new().add_modifier(Modifier::DIM),
            Self::Good => coloured(Color::Green),
            Self::Bad => coloured(Color::Red).add_modifier(Modifier::BOLD),
            Self::Selected => Style::new().add_modifier(Modifier::REVERSED),
        }
    }
}

/// The part of a buffer that is still free.
#[derive(Debug)]
pub(super) struct Canvas<'b> {
    buffer: &'b mut Buffer,
    /// The free part.
    pub(super) area: Rect,
    has_colours: bool,
}

/// A column of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Column {
    pub(super) title: &'static str,
    pub(super) width: u16,
    pub(super) is_number: bool,
}

impl Column {
    /// Creates a column of texts. One without width is left out.
    pub(super) const fn text(title: &'static str, width: u16) -> Self {
        Self {
            title,
            width,
            is_number: false,
        }
    }
}

/// The rows of a table.
#[derive(Debug)]
pub(super) struct Rows {
    /// A tone and as many cells as there are columns.
    pub(super) rows: Vec<(Tone, Vec<String>)>,
    /// The index of the selected row; it is marked if `has_focus`, and always visible.
    pub(super) selected: usize,
    pub(super) has_focus: bool,
}

impl<'b> Canvas<'b> {
    pub(super) fn new(buffer: &'b mut Buffer, has_colours: bool) -> Self {
        let area = buffer.area;
        Self {
            buffer,
            area,
            has_colours,
        }
    }

    /// Takes `height` lines from the top, or as many as there are.
    pub(super) fn take_top(&mut self, height: u16) -> Canvas<'_> {
        let height = height.min(self.area.height);
        let area = Rect {
            height,
            ..self.area
        };
        self.area.y += height;
        self.area.height -= height;
        self.part(area)
    }

    /// Takes the last line.
    pub(super) fn take_bottom(&mut self) -> Canvas<'_> {
        let height = self.area.height.min(1);
        self.area.height -= height;
        let y = self.area.bottom();
        self.part(Rect {
            y,
            height,
            ..self.area
        })
    }

    /// Takes `width` columns from the left, or as many as there are, and a gap after them.
    pub(super) fn take_left(&mut self, width: u16, gap: u16) -> Canvas<'_> {
        let width = width.min(self.area.width);
        let area = Rect { width, ..self.area };
        let taken = width.saturating_add(gap).min(self.area.width);
        self.area.x += taken;
        self.area.width -= taken;
        self.part(area)
    }

    fn part(&mut self, area: Rect) -> Canvas<'_> {
        Canvas {
            buffer: self.buffer,
            area,
            has_colours: self.has_colours,
        }
    }

    /// Writes one line at the top and takes it. Returns the number of columns that the text has.
    pub(super) fn line(&mut self, text: &str, tone: Tone) -> u16 {
        let line = self.take_top(1);
        let area = line.area;
        if area.height == 0 {
            return 0;
        }
        self.put(area.x, area.y, area.width, text, tone)
    }

    /// Writes a text, cut to `width_max` columns, at a place inside the area that was free at the start. Returns the
    /// number of columns that it has.
    fn put(&mut self, x: u16, y: u16, width_max: u16, text: &str, tone: Tone) -> u16 {
        let bounds = self.buffer.area;
        if y < bounds.y || y >= bounds.bottom() || x < bounds.x || x >= bounds.right() {
            return 0;
        }
        let width_max = width_max.min(bounds.right() - x);
        if width_max == 0 {
            return 0;
        }
        let style = tone.style(self.has_colours);
        let len_max = usize::from(width_max);
        let text = visible(text, len_max * CHARS_PER_COLUMN);
        if width(&text) <= len_max {
            let (end, _) = self.buffer.set_stringn(x, y, &text, len_max, style);
            return end - x;
        }
        let (end, _) = self.buffer.set_stringn(x, y, &text, len_max - 1, style);
        let (end, _) = self.buffer.set_stringn(end, y, "…", 1, style);
        end - x
    }

    /// Fills the area with a table: the titles, and the rows around the selected one.
    pub(super) fn table(&mut self, columns: &[Column], table: &Rows) {
        let titles: Vec<String> = columns.iter().map(|it| it.title.to_owned()).collect();
        self.row(columns, &titles, Tone::Strong, false);
        let height = usize::from(self.area.height);
        let hidden_count = (table.selected + 1).saturating_sub(height);
        let rows = table.rows.iter().enumerate().skip(hidden_count);
        for (index, (tone, cells)) in rows.take(height) {
            let is_selected = table.has_focus && index == table.selected;
            let tone = if is_selected { Tone::Selected } else { *tone };
            self.row(columns, cells, tone, is_selected);
        }
    }

    fn row(&mut self, columns: &[Column], cells: &[String], tone: Tone, is_selected: bool) {
        let area = self.take_top(1).area;
        if area.height == 0 {
            return;
        }
        if is_selected {
            self.put(area.x, area.y, area.width, ">", tone);
        }
        let mut x = area.x.saturating_add(2);
        for (column, cell) in columns.iter().zip(cells).filter(|(it, _)| it.width > 0) {
            let width_max = column.width.min(area.right().saturating_sub(x));
            let cell_width = u16::try_from(width(cell)).unwrap_or(u16::MAX);
            let indent = match column.is_number {
                true => width_max.saturating_sub(cell_width),
                false => 0,
            };
            self.put(x + indent, area.y, width_max - indent, cell, tone);
            x = x.saturating_add(column.width).saturating_add(1);
        }
    }
}

/// Returns the text of a buffer, without the spaces at the ends of its lines and the empty lines at its end.
pub(super) fn lines(buffer: &Buffer) -> Vec<String> {
    let mut lines = Vec::new();
    for y in buffer.area.top()..buffer.area.bottom() {
        let mut line = String::new();
        let mut x = buffer.area.left();
        while let Some(cell) = buffer.cell((x, y)) {
            line.push_str(cell.symbol());
            // A wide character takes the next cell as well.
            let cell_width = u16::try_from(width(cell.symbol())).unwrap_or(1);
            x = x.saturating_add(cell_width.max(1));
        }
        lines.push(line.trim_end().to_owned());
    }
    while lines.last().is_some_and(String::is_empty) {
        lines.pop();
    }
    lines
}
