//! Reads what the production code of a crate imports: every path in it, in `use` or elsewhere, followed through
//! re-exports to the file that defines the item.

#![allow(clippy::unwrap_used)]

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use proc_macro2::{Delimiter, TokenStream, TokenTree};

/// The segments of a path.
type Segments = Vec<String>;

/// What one file uses.
#[derive(Debug, Default)]
pub(crate) struct Imports {
    /// Other files of the crate, relative to its `src`.
    pub(crate) files: BTreeSet<PathBuf>,
    /// Paths that lead out of the crate, such as `hearth_wire::Value`.
    pub(crate) foreign: BTreeSet<String>,
}

/// Returns the imports of each file of the library and the program in `source`. Code for tests is left out.
pub(crate) fn imports(source: &Path) -> BTreeMap<PathBuf, Imports> {
    let mut all = BTreeMap::<PathBuf, Imports>::new();
    for root in ["lib.rs", "main.rs"] {
        if !source.join(root).exists() {
            continue;
        }
        let mut tree = Tree {
            source,
            modules: BTreeMap::new(),
        };
        tree.read_file(&[], Path::new(root), Path::new(""));
        for (name, module) in &tree.modules {
            let found = all.entry(module.file.clone()).or_default();
            for path in &module.paths {
                tree.follow(name, name, path, found);
            }
            found.files.remove(&module.file);
        }
    }
    all
}

#[derive(Default)]
struct Module {
    file: PathBuf,
    /// Every path, as it is written.
    paths: BTreeSet<Segments>,
    /// The names that `use` introduces.
    names: BTreeMap<String, Segments>,
}

/// The modules below one crate root.
struct Tree<'a> {
    source: &'a Path,
    modules: BTreeMap<Segments, Module>,
}

impl Tree<'_> {
    /// Reads the module `name` from `file`. Its children are in `folder`.
    fn read_file(&mut self, name: &[String], file: &Path, folder: &Path) {
        let text = std::fs::read_to_string(self.source.join(file));
        let text = text.unwrap_or_else(|error| panic!("{}: {error}", file.display()));
        self.read(name, file, folder, text.parse().unwrap());
    }

    fn read(&mut self, name: &[String], file: &Path, folder: &Path, code: TokenStream) {
        self.modules.entry(name.to_vec()).or_default().file = file.to_owned();
        let tokens: Vec<_> = code.into_iter().collect();
        let mut rest = tokens.as_slice();
        let mut named_file = None;
        while !rest.is_empty() {
            use TokenTree::{Group, Ident, Punct};
            rest = match rest {
                [Punct(hash), Group(attribute), after @ ..] if hash.as_char() == '#' => {
                    let text = attribute.stream().to_string().replace(' ', "");
                    if text == "cfg(test)" || text.starts_with("cfg(all(test,") {
                        named_file = None;
                        after_item(after)
                    } else {
                        if let Some(path) = text.strip_prefix("path=") {
                            named_file = Some(file.with_file_name(path.trim_matches('"')));
                        }
                        &rest[1..]
                    }
                }
                // `pub(in crate::a)` imports nothing.
                [Ident(word), Group(scope), after @ ..]
                    if word == "pub" && scope.to_string().starts_with("(in ") =>
                {
                    after
                }
                [Ident(word), Ident(child), body, after @ ..] if word == "mod" => {
                    let folder = folder.join(child.to_string());
                    let child = [name, &[child.to_string()]].concat();
                    if let Group(body) = body {
                        self.read(&child, file, &folder, body.stream());
                    } else if let Some(file) = named_file.take() {
                        self.read_file(&child, &file, file.parent().unwrap());
                    } else if self.source.join(&folder).join("mod.rs").exists() {
                        self.read_file(&child, &folder.join("mod.rs"), &folder);
                    } else {
                        self.read_file(&child, &folder.with_extension("rs"), &folder);
                    }
                    after
                }
                [Ident(word), after @ ..] if word == "use" => {
                    let module = self.modules.get_mut(name).unwrap();
                    read_path(Vec::new(), after, &mut |path, alias| {
                        module.names.insert(alias, path.clone());
                        module.paths.insert(path);
                    })
                }
                [Ident(_), after @ ..] if after_colons(after).is_some() => {
                    let module = self.modules.get_mut(name).unwrap();
                    read_path(Vec::new(), rest, &mut |path, _| {
                        module.paths.insert(path);
                    })
                }
                [Group(group), after @ ..] => {
                    self.read(name, file, folder, group.stream());
                    after
                }
                _ => &rest[1..],
            };
        }
    }

    /// Adds what the module `user` imports by `path`, which stands in the module `start`.
    fn follow(&self, user: &[String], start: &[String], path: &[String], found: &mut Imports) {
        let mut at = start.to_vec();
        for (index, segment) in path.iter().enumerate() {
            let (module, rest) = (&self.modules[&at], &path[index + 1..]);
            let child = [&at[..], std::slice::from_ref(segment)].concat();
            // In `use anyhow::anyhow`, the first segment is not the name that it introduces.
            let origin = module.names.get(segment);
            let origin = origin.filter(|origin| origin[0] != *segment || index > 0);
            match (segment.as_str(), origin) {
                ("crate", _) => at.clear(),
                ("super", _) => drop(at.pop()),
                ("self", _) => {}
                _ if self.modules.contains_key(&child) => at = child,
                ("*", _) if user.starts_with(&at) && at != start => {
                    // A child sees all that its parent imports.
                    for origin in module.names.values() {
                        self.follow(user, &at, origin, found);
                    }
                    break;
                }
                (_, Some(origin)) => {
                    // A parent that only passes a name on is not used.
                    if !user.starts_with(&at) {
                        found.files.insert(module.file.clone());
                    }
                    return self.follow(user, &at, &[origin, rest].concat(), found);
                }
                _ if index == 0 => {
                    found.foreign.insert(path.join("::"));
                    return;
                }
                _ => break,
            }
        }
        found.files.insert(self.modules[&at].file.clone());
    }
}

/// Reads a path, or a tree of them, and passes each to `take`, with the name that `use` would give it. Returns the
/// tokens after it.
fn read_path<'a>(
    mut path: Segments,
    tokens: &'a [TokenTree],
    take: &mut dyn FnMut(Segments, String),
) -> &'a [TokenTree] {
    let mut rest = after_colons(tokens).unwrap_or(tokens);
    match rest {
        [TokenTree::Group(group), after @ ..] if group.delimiter() == Delimiter::Brace => {
            let inner: Vec<_> = group.stream().into_iter().collect();
            for branch in inner.split(|token| is_punct(token, ',')) {
                if !branch.is_empty() {
                    read_path(path.clone(), branch, take);
                }
            }
            return after;
        }
        [first, after @ ..] if matches!(first, TokenTree::Ident(_)) || is_punct(first, '*') => {
            if first.to_string() != "self" || path.is_empty() {
                path.push(first.to_string());
            }
            if after_colons(after).is_some() {
                return read_path(path, after, take);
            }
            rest = after;
        }
        _ => {}
    }
    let alias = match rest {
        [TokenTree::Ident(word), alias, ..] if word == "as" => Some(alias.to_string()),
        _ => path.last().cloned(),
    };
    if let Some(alias) = alias {
        take(path, alias);
    }
    rest
}

fn is_punct(token: &TokenTree, sign: char) -> bool {
    matches!(token, TokenTree::Punct(punct) if punct.as_char() == sign)
}

/// Returns the tokens after `::`, if they begin with that. In `field: ::std::…` the first colon is not part of it.
fn after_colons(tokens: &[TokenTree]) -> Option<&[TokenTree]> {
    match tokens {
        [TokenTree::Punct(first), second, after @ ..]
            if first.as_char() == ':'
                && first.spacing() == proc_macro2::Spacing::Joint
                && is_punct(second, ':') =>
        {
            Some(after)
        }
        _ => None,
    }
}

/// Returns the tokens after the item, statement or field with which they begin.
fn after_item(tokens: &[TokenTree]) -> &[TokenTree] {
    let mut is_field = true;
    let end = tokens.iter().position(|token| match token {
        TokenTree::Group(group) => group.delimiter() == Delimiter::Brace,
        TokenTree::Ident(word) => {
            is_field &= word != "fn" && word != "impl";
            false
        }
        _ => is_punct(token, ';') || (is_field && is_punct(token, ',')),
    });
    &tokens[end.map_or(tokens.len(), |end| end + 1)..]
}

#[test]
fn every_form_of_an_import_is_seen() {
    let root = "mod a; mod b; #[path = \"far/away.rs\"] mod c; pub use b::inner::Thing; \
                #[cfg(test)] #[path = \"gone.rs\"] mod tests;";
    for (code, files, foreign) in [
        ("use crate::b::X;", "b/mod.rs", ""),
        (
            "use crate::{b::{self, inner::Y as Z}, c::X};",
            "b/inner.rs b/mod.rs far/away.rs",
            "",
        ),
        ("use super::c::X;", "far/away.rs", ""),
        (
            "mod deep { fn f() { super::super::c::g::<u8>() } }",
            "far/away.rs",
            "",
        ),
        ("use crate::Thing;", "b/inner.rs", ""),
        ("use super::*;", "b/inner.rs lib.rs", ""),
        (
            "use crate::b as other; fn f() { other::inner::g() }",
            "b/inner.rs b/mod.rs",
            "",
        ),
        ("use crate::b::Value;", "b/mod.rs", "wire::Value"),
        (
            "use wire::{self as w}; fn f(_: w::Value) {}",
            "",
            "wire wire::Value",
        ),
        ("use anyhow::anyhow;", "", "anyhow::anyhow"),
        ("#[error(\"{}\", crate::c::X)] struct E;", "far/away.rs", ""),
        (
            "fn f() { println!(\"{}\", crate::c::X) }",
            "far/away.rs",
            "",
        ),
        (
            "#[cfg(test)] mod tests { use crate::b::X; } use crate::c::X;",
            "far/away.rs",
            "",
        ),
        ("#[cfg(test)] fn f<A, B>() { crate::b::g() }", "", ""),
        (
            "/// [`crate::b`]\npub(in crate::b) const X: &str = \"crate::c::X\";",
            "",
            "",
        ),
    ] {
        let source = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("lib.rs", root),
            ("a.rs", code),
            ("b/mod.rs", "pub mod inner; pub use wire::Value;"),
            ("b/inner.rs", ""),
            ("far/away.rs", ""),
        ] {
            let file = source.path().join(file);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, text).unwrap();
        }
        let found = &imports(source.path())[Path::new("a.rs")];
        let files: BTreeSet<_> = files.split_whitespace().map(PathBuf::from).collect();
        let foreign: BTreeSet<_> = foreign.split_whitespace().map(String::from).collect();
        assert_eq!((&found.files, &found.foreign), (&files, &foreign), "{code}");
    }
}
