//! Texts from strangers, made safe for a terminal: names, URIs, tags, and what servers say.
//!
//! A terminal obeys control characters, and characters of direction turn the rest of a line around. Both become visible
//! signs, and so do invisible characters, by which two different names could look the same.

use hearth_text::is_invisible;
use ratatui::text::Span;

/// Maximum number of combining characters on one letter. More of them would cover the lines above and below.
const MARK_COUNT_MAX: usize = 4;

/// Returns the first `char_count_max` characters of `text`, with a sign for each one that is not plain.
pub(super) fn visible(text: &str, char_count_max: usize) -> String {
    let mut shown = String::with_capacity(text.len().min(char_count_max));
    // A mark at the start would change what stands before the text.
    let mut mark_count = MARK_COUNT_MAX;
    for character in text.chars().take(char_count_max) {
        let code = u32::from(character);
        let is_mark = !character.is_ascii() && width(character.encode_utf8(&mut [0; 4])) == 0;
        mark_count = if is_mark { mark_count + 1 } else { 0 };
        match code {
            0..0x20 => shown.extend(char::from_u32(0x2400 + code)),
            0x7f => shown.push('\u{2421}'),
            _ if is_invisible(character) || mark_count > MARK_COUNT_MAX => {
                shown.push_str(&format!("<U+{code:04X}>"));
                mark_count = MARK_COUNT_MAX;
            }
            _ => shown.push(character),
        }
    }
    shown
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

/// Returns `text` as one argument for a shell. Characters that are not plain become escapes, which bash, zsh and ksh
/// read.
pub(super) fn quoted(text: &str) -> String {
    let is_harmless = |c: char| c.is_ascii_alphanumeric() || "._:@%+,/-".contains(c);
    if !text.is_empty() && text.chars().all(is_harmless) {
        return text.to_owned();
    }
    if is_plain(text) {
        return format!("'{}'", text.replace('\'', r"'\''"));
    }
    let mut out = String::from("$'");
    for character in text.chars() {
        match character {
            '\'' | '\\' => out.extend(['\\', character]),
            ' '..='~' => out.push(character),
            _ => {
                // In octal: after hexadecimal digits, some shells would read on.
                for byte in character.encode_utf8(&mut [0; 4]).bytes() {
                    out.push_str(&format!("\\{byte:03o}"));
                }
            }
        }
    }
    out.push('\'');
    out
}

/// Returns `text` as a string literal of Python. Characters that are not plain become escapes.
pub(super) fn python_string(text: &str) -> String {
    let mut out = String::from('"');
    for character in text.chars() {
        match u32::from(character) {
            0x22 | 0x5c => out.extend(['\\', character]),
            _ if is_plain(character.encode_utf8(&mut [0; 4])) => out.push(character),
            code @ ..=0xffff => out.push_str(&format!("\\u{code:04x}")),
            code => out.push_str(&format!("\\U{code:08x}")),
        }
    }
    out + "\""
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
            ("a\u{1b}[2Jb\n", "a␛[2Jb␊"),
            ("\u{9b}31m\u{7f}", "<U+009B>31m␡"),
            ("a\u{202e}b", "a<U+202E>b"),
            ("a\u{200b}b", "a<U+200B>b"),
            ("e\u{301}", "e\u{301}"),
            ("\u{301}e", "<U+0301>e"),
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

    #[test]
    fn a_shell_reads_the_name_back() {
        for (text, expected) in [
            ("lab.lamp", "lab.lamp"),
            ("", "''"),
            ("it's $HOME", r"'it'\''s $HOME'"),
            ("a\n1\\", r"$'a\0121\\'"),
            ("\u{202e}", r"$'\342\200\256'"),
        ] {
            assert_eq!(quoted(text), expected);
        }
    }
}
