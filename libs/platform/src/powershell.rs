//! Quoting for the shells of Windows.

/// Returns a text as one word for PowerShell, and also for `cmd` unless one of them would expand it between double quotes.
pub fn word(text: &str) -> String {
    let is_plain = |c: char| hearth_text::is_alphanumeric(c) || r"\/:._-".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.to_owned()
    } else if text.contains(['"', '$', '`', '%', '\u{201c}', '\u{201d}', '\u{201e}']) {
        literal(text)
    } else {
        // A backslash before the last quote would make that a part of the word.
        let backslashes = &text[text.trim_end_matches('\\').len()..];
        format!("\"{text}{backslashes}\"")
    }
}

/// Returns a string of PowerShell in which nothing is expanded.
pub fn literal(text: &str) -> String {
    // PowerShell takes typographic quotes for plain ones.
    let is_single_quote = |c: char| matches!(c, '\'' | '\u{2018}'..='\u{201b}');
    let doubled = |c| std::iter::repeat_n(c, 1 + usize::from(is_single_quote(c)));
    format!("'{}'", String::from_iter(text.chars().flat_map(doubled)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn powershell_arguments_are_quoted() {
        for (text, quoted) in [
            (r"C:\t\Küche", r"C:\t\Küche"),
            (r"C:\my lab\a&b", r#""C:\my lab\a&b""#),
            (r"C:\my lab\", r#""C:\my lab\\""#),
            (r"C:\it's $HOME", r"'C:\it''s $HOME'"),
            ("", r#""""#),
        ] {
            assert_eq!(word(text), quoted);
        }
    }
}
