//! Spaces that look ordinary and that TOML refuses. They come with text that was copied from a web page or a mail.

/// Returns the advice to append to a TOML error, which is empty unless such a space causes the error.
pub fn advice(text: &str, error: &toml::de::Error) -> String {
    let start = error.span().unwrap_or_default().start;
    let number = text.bytes().take(start).filter(|it| *it == b'\n').count();
    let line = text.lines().nth(number).unwrap_or_default();
    let is_odd = |it: &char| !it.is_ascii() && it.is_whitespace() || *it == '\u{200b}';
    // As many bytes as before, so that an error with another cause stays in its place.
    let is_cause = |space: &char| {
        let mended = text.replace(*space, &" ".repeat(space.len_utf8()));
        let later = mended.parse::<toml::Table>().err();
        later.is_none_or(|it| (it.span(), it.message()) != (error.span(), error.message()))
    };
    let space = line.chars().find(is_odd).filter(is_cause);
    space.map_or_else(String::new, |space| {
        format!(
            "; the line has the special space U+{:04X}, which TOML allows only in strings and comments: replace it with an ordinary space",
            u32::from(space)
        )
    })
}
