//! Makes the reference of settings in `docs/reference/hearthd.md` from the table, and checks that the page has it.

use std::fmt::Write;

use hearth_settings::table::{Argument, CONFIG, Row, SECTIONS};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/hearthd.md");
const BEGIN: &str = "<!-- Generated from libs/settings/src/table.rs; do not edit. -->\n";
const END: &str = "<!-- End of the generated part. -->\n";
const RENEW: &str = "UPDATE_DOCS=1 cargo test -p hearth-node --lib settings::reference";

fn reference() -> String {
    let mut text = String::new();
    for (heading, settings) in SECTIONS {
        writeln!(text, "\n### {heading}\n").unwrap();
        text += "| key, option and variables | meaning |\n|---|---|\n";
        for setting in *settings {
            let cells = cells(setting.row()).map(|cell| cell.replace('|', "\\|"));
            writeln!(text, "| {} |", cells.join(" | ")).unwrap();
        }
    }
    text + "\n"
}

fn cells(row: &Row) -> [String; 2] {
    let key = (row.name != CONFIG.row.name).then(|| row.name.to_owned());
    let option = row.argument.map(|argument| {
        let short = row.short.map(|it| format!("-{it}, ")).unwrap_or_default();
        match argument {
            Argument::None => format!("{short}--{}", row.name),
            Argument::Text(value) | Argument::Path(value) => {
                format!("{short}--{} {value}", row.name)
            }
        }
    });
    let default = match row.default {
        Some("") => code(["\"\""]),
        Some(default) => code([default]),
        None => prose(row.otherwise.unwrap_or_default()),
    };
    let variables = row.variables.iter().map(|it| (*it).to_owned());
    let mut meaning = format!("{}.", prose(row.help));
    if let Some(reload) = row.reload {
        write!(meaning, " SIGHUP {}.", reload.as_str()).unwrap();
    }
    if !default.is_empty() {
        write!(meaning, "<br>Default: {default}").unwrap();
    }
    [
        code(key.into_iter().chain(option).chain(variables)),
        meaning,
    ]
}

/// Returns each item as code on a line of its own.
fn code(items: impl IntoIterator<Item = impl std::fmt::Display>) -> String {
    let items: Vec<String> = items.into_iter().map(|it| format!("`{it}`")).collect();
    items.join("<br>")
}

/// Marks the options in a text as code.
fn prose(text: &str) -> String {
    let mark = |word: &str| match word.trim_end_matches([',', ';', ':', '.']) {
        option if option.starts_with("--") => word.replacen(option, &code([option]), 1),
        _ => word.to_owned(),
    };
    text.split(' ').map(mark).collect::<Vec<_>>().join(" ")
}

#[test]
fn the_manual_has_the_table_of_settings() {
    let page = std::fs::read_to_string(PAGE).unwrap();
    let (before, rest) = page.split_once(BEGIN).expect("the page has both marks");
    let (shown, after) = rest.split_once(END).expect("the page has both marks");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        return std::fs::write(PAGE, [before, BEGIN, &reference(), END, after].concat()).unwrap();
    }
    assert!(
        shown == reference(),
        "docs/reference/hearthd.md is out of date; run {RENEW}"
    );
}
