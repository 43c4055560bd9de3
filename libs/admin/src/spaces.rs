//! Spaces that look ordinary and that TOML refuses. They come with text that was copied from a web page or a mail.

/// Returns the advice to append to a TOML error, which is empty unless the error's line has such a space.
pub fn advice(text: &str, error: &toml::de::Error) -> String {
    let start = error.span().unwrap_or_default().start;
    let number = text.bytes().take(start).filter(|it| *it == b'\n').count();
    let line = text.lines().nth(number).unwrap_or_default();
    let is_odd = |it: &char| !it.is_ascii() && it.is_whitespace() || *it == '\u{200b}';
    line.chars().find(is_odd).map_or_else(String::new, |space| {
        format!(
            "; the line has the special space U+{:04X}, which TOML allows only in strings and comments: replace it with an ordinary space",
            u32::from(space)
        )
    })
}
