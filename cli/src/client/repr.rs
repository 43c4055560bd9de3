//! Collections of texts as Python prints them.

use hearth_wire::repr::str_repr;

/// Python's `repr` of a set of texts, in the given order: `{'a', 'b'}`, and `set()` for none.
pub fn set_repr<'a>(texts: impl IntoIterator<Item = &'a str>) -> String {
    match joined_reprs(texts) {
        items if items.is_empty() => "set()".into(),
        items => format!("{{{items}}}"),
    }
}

/// Python's `repr` of a list of texts: `['a', 'b']`.
pub fn list_repr<'a>(texts: impl IntoIterator<Item = &'a str>) -> String {
    format!("[{}]", joined_reprs(texts))
}

fn joined_reprs<'a>(texts: impl IntoIterator<Item = &'a str>) -> String {
    let items: Vec<String> = texts.into_iter().map(str_repr).collect();
    items.join(", ")
}
