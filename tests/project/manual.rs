//! The documents are one manual: links and references lead somewhere. `make docs` checks that the navigation has
//! every page.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::path::Path;

use crate::workspace::{crates, documents, read, root};

/// Returns a page without its code blocks.
fn prose(text: &str) -> String {
    let mut is_code = false;
    let lines = text.lines().filter(|line| {
        let is_fence = line.trim_start().starts_with("```");
        is_code ^= is_fence;
        !is_code && !is_fence
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Returns the anchors of a page, as GitHub makes them from its headings.
fn anchors(text: &str) -> BTreeSet<String> {
    let prose = prose(text);
    let headings = prose.lines().filter_map(|line| line.strip_prefix('#'));
    headings
        .map(|heading| {
            let title = heading.trim_start_matches('#').trim().to_lowercase();
            let kept = title
                .chars()
                .filter(|c| hearth_text::is_alphanumeric(*c) || " -_".contains(*c));
            kept.map(|c| if c == ' ' { '-' } else { c }).collect()
        })
        .collect()
}

/// Returns true if a link, relative to `directory`, names a file and one of its headings.
fn leads_somewhere(directory: &Path, link: &str) -> bool {
    match link.split_once('#') {
        None => directory.join(link).exists(),
        Some((file, anchor)) => std::fs::read_to_string(directory.join(file))
            .is_ok_and(|text| anchors(&text).contains(anchor)),
    }
}

#[test]
fn every_link_leads_somewhere() {
    let (mut count, mut broken) = (0, Vec::new());
    for document in documents() {
        let path = root().join(&document);
        for rest in prose(&read(&document)).split("](").skip(1) {
            let mut link = rest.split(')').next().unwrap().to_owned();
            if link.starts_with('#') {
                link.insert_str(0, path.file_name().unwrap().to_str().unwrap());
            }
            if !link.contains("://") && !leads_somewhere(path.parent().unwrap(), &link) {
                broken.push(format!("{document}: {link}"));
            }
            count += 1;
        }
    }
    assert!(broken.is_empty(), "broken links: {broken:#?}");
    assert!(count > 100, "only {count} links found");
}

/// Collects the pages of the manual that the files in a directory and below it name, each with its file.
fn collect_references(directory: &Path, found: &mut Vec<(String, String)>) {
    for entry in std::fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let path = entry.path();
        if entry.file_type().unwrap().is_dir() {
            collect_references(&path, found);
        } else if let Ok(text) = std::fs::read_to_string(&path) {
            for rest in text.split("docs/").skip(1) {
                let is_outside = |c: char| !c.is_ascii_alphanumeric() && !"/-_.#".contains(c);
                let page = rest.split(is_outside).next().unwrap().trim_end_matches('.');
                if page.contains(".md") {
                    found.push((path.display().to_string(), page.to_owned()));
                }
            }
        }
    }
}

#[test]
fn messages_comments_and_shipped_files_name_existing_pages() {
    let sources = crates().into_iter().map(|name| format!("{name}/src"));
    let mut found = Vec::new();
    for directory in sources.chain(["deploy".to_owned(), "python/hearth".to_owned()]) {
        collect_references(&root().join(directory), &mut found);
    }
    assert!(found.len() > 10, "{found:#?}");
    found.retain(|(_, page)| !leads_somewhere(&root().join("docs"), page));
    assert!(found.is_empty(), "no such page: {found:#?}");
}
