//! Texts from strangers, made safe for a terminal: names, URIs, tags, and what servers say.
//!
//! A terminal obeys control characters, and characters of direction turn the rest of a line around. Both become
//! escapes, and so do invisible characters, by which two different names could look the same.

use hearth_text::{escape_if, is_invisible};
use ratatui::text::Span;

/// Maximum number of combining characters on one letter. More of them would cover the lines above and below.
const MARK_COUNT_MAX: usize = 4;

/// Returns the first `char_count_max` characters of `text`, with an escape for each one that is not plain.
pub(super) fn visible(text: &str, char_count_max: usize) -> String {
    let start: String = text.chars().take(char_count_max).collect();
    // A mark at the start would change what stands before the text.
    let mut mark_count = MARK_COUNT_MAX;
    escape_if(&start, |character| {
        let is_mark = !character.is_ascii() && width(character.encode_utf8(&mut [0; 4])) == 0;
        mark_count = if is_mark { mark_count + 1 } else { 0 };
        let needs_escape = is_invisible(character) || mark_count > MARK_COUNT_MAX;
        if needs_escape {
            mark_count = MARK_COUNT_MAX;
        }
        needs_escape
    })
}

/// Returns the beginning of a text that may be very long, longer than a column of this width shows.
pub(super) fn excerpt(text: &str, width: u16) -> String {
    text.chars().take(usize::from(width) * 8 + 1).collect()
}

/// Returns true if [`visible`] changes nothing.
pub(super) fn is_plain(text: &str) -> bool {
    visible(text, usize::MAX) == text
}

/// Returns the number of columns of a text that is visible.
pub(super) fn width(text: &str) -> usize {
    Span::raw(text).width()
}

/// Breaks a visible text into lines of at most `width_max` columns, after a space if there is one in the second half.
pub(super) fn wrapped(text: &str, width_max: usize) -> Vec<String> {
    let mut lines = Vec::new();
    let mut line = String::new();
    let mut line_width = 0;
    for character in text.chars() {
        let character_width = width(character.encode_utf8(&mut [0; 4]));
        if line_width + character_width > width_max && !line.is_empty() {
            let space = line.rfind(' ').filter(|space| 2 * space >= line.len());
            let end = space.map_or(line.len(), |space| space + 1);
            let rest = line.split_off(end);
            lines.push(line.trim_end().to_owned());
            line_width = width(&rest);
            line = rest;
        }
        line.push(character);
        line_width += character_width;
    }
    lines.push(line);
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "slow"]
    fn nothing_that_a_terminal_obeys_remains() {
        for (text, expected) in [
            ("lab.lamp", "lab.lamp"),
            ("Größe 灯 🔦", "Größe 灯 🔦"),
            ("a\u{1b}[2Jb\n", r"a\u{1b}[2Jb\n"),
            ("\u{9b}31m\u{7f}", r"\u{9b}31m\u{7f}"),
            ("a\u{202e}b", r"a\u{202e}b"),
            ("a\u{200b}b", r"a\u{200b}b"),
            ("e\u{301}", "e\u{301}"),
            ("\u{301}e", r"\u{301}e"),
        ] {
            assert_eq!(visible(text, usize::MAX), expected);
            assert_eq!(is_plain(text), text == expected);
        }
        for code in 0..=0x10_ffff {
            let Some(character) = char::from_u32(code) else {
                continue;
            };
            let shown = visible(&format!("a{character}"), 2);
            assert!(!shown.contains(char::is_control), "{code:x}");
        }
        let tower = visible(&format!("a{}", "\u{301}".repeat(6)), 7);
        assert_eq!(tower.matches('\u{301}').count(), MARK_COUNT_MAX);
        assert_eq!(visible("abc", 2), "ab");
    }

    #[test]
    fn lines_break_after_spaces_and_lose_nothing() {
        assert_eq!(wrapped("one two three", 8), ["one two", "three"]);
        assert_eq!(wrapped("abcdef", 4), ["abcd", "ef"]);
        assert_eq!(wrapped("灯灯灯", 4), ["灯灯", "灯"]);
        assert_eq!(wrapped("", 4), [""]);
        assert_eq!(wrapped("灯", 1), ["灯"]);
    }
}
