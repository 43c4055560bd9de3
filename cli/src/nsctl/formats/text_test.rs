//! Tests of the readers of text, from the bytes of a file to its entries.

use std::io::{self, Cursor, Read};
use std::ops::ControlFlow;

use hearth_cli::{Listing, Registration};

use super::file::NamesFile;
use super::lines;
use super::sink::{Found, Sink, Stop};

/// Returns a line for each finding. In an entry, `PYRO:o@h:` is left out.
fn findings(input: impl Read + Send + 'static) -> Vec<String> {
    let mut found = Vec::new();
    let mut take = |finding| {
        found.push(match finding {
            Found::Entry(entry) => {
                let Registration { uri, metadata } = entry.registration;
                let tags = Vec::from_iter(metadata).join("+");
                format!("{}={} {tags}", entry.name, uri.replace("PYRO:o@h:", ""))
                    .trim_end()
                    .to_owned()
            }
            Found::Unreadable(it) => format!("refused: {}: {}", it.place, it.reason),
            Found::Warning(text) => format!("warning: {text}"),
        });
        ControlFlow::Continue(())
    };
    let file = NamesFile::from_input(Box::new(input), None);
    match file.and_then(|file| file.read(&mut Sink::new(&mut take))) {
        Ok(()) => {}
        Err(Stop::Fault { reason, hint }) => found.push(format!("fault: {reason}; {hint}")),
        Err(other) => panic!("{other:?}"),
    }
    found
}

/// Checks the findings in bytes. `…` in an expected line stands for any text.
#[track_caller]
fn check_bytes(bytes: &[u8], expected: &[&str]) {
    let found = findings(Cursor::new(bytes.to_vec()));
    let fits = |(found, expected): (&String, &&str)| {
        let mut parts = expected.split('…');
        let rest = found.strip_prefix(parts.next().unwrap());
        let rest = parts.fold(rest, |rest, part| Some(rest?.split_once(part)?.1));
        rest.is_some_and(|rest| rest.is_empty() || expected.ends_with('…'))
    };
    let start = String::from_utf8_lossy(&bytes[..bytes.len().min(300)]);
    let is_right = found.len() == expected.len() && found.iter().zip(expected).all(fits);
    assert!(
        is_right,
        "{start}\nfound {found:#?}\nexpected {expected:#?}"
    );
}

/// Checks a text, in which `U1` stands for a URI with the port 1, also as Windows saves it.
#[track_caller]
fn check(text: &str, expected: &[&str]) {
    let text = (1..10).fold(text.to_owned(), |text, port| {
        text.replace(&format!("U{port}"), &format!("PYRO:o@h:{port}"))
    });
    check_bytes(text.as_bytes(), expected);
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    check_bytes(windows.as_bytes(), expected);
    check_bytes(
        &windows
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect::<Vec<_>>(),
        expected,
    );
}

const TWO: &[&str] = &["ä 🐍=1 x+y", "b=2"];

#[test]
fn lines_are_written_in_one_form_and_read_back() {
    let mut listing = Listing::new();
    for (name, tags) in [
        ("ö\n", &["b", "a"][..]),
        ("", &[]),
        ("\u{10ffff}", &["\"\0"]),
    ] {
        let registration = Registration {
            uri: "PYRO:o@h:1".into(),
            metadata: tags.iter().map(|tag| (*tag).to_owned()).collect(),
        };
        listing.insert(name.into(), registration);
    }
    let mut bytes = Vec::new();
    lines::write(&listing, &mut bytes).unwrap();
    assert_eq!(
        String::from_utf8_lossy(&bytes),
        "{\"name\":\"\",\"uri\":\"PYRO:o@h:1\",\"metadata\":[]}\n\
         {\"name\":\"ö\\n\",\"uri\":\"PYRO:o@h:1\",\"metadata\":[\"a\",\"b\"]}\n\
         {\"name\":\"\u{10ffff}\",\"uri\":\"PYRO:o@h:1\",\"metadata\":[\"\\\"\\u0000\"]}\n"
    );
    check_bytes(&bytes, &["=1", "ö\n=1 a+b", "\u{10ffff}=1 \"\0"]);
}

#[test]
fn every_shape_of_json_gives_the_same_entries() {
    let (a, b) = (
        r#"{"name":"ä 🐍","uri":"U1","metadata":["y","x"]}"#,
        r#"{"name":"b","uri":"U2"}"#,
    );
    let assigned = r#"{"uri":"U2","name":"b","metadata":null,"revision":"1.0","created":"1.0","changed_at":null}"#;
    for text in [
        format!("# the lab\n{a}\n\n{b}"),
        format!("# name, uri, tags\n// the lab\n{a}\n{b}"),
        format!("```json\n[{a},{b}]\n```\n"),
        format!("[{a},{b}]"),
        format!("[\n{a},\n{b}\n]\n"),
        format!("[{a}]\n\u{feff}[{b}]"),
        format!("{a}\n{b}").replace(',', ",\n  "),
        format!(r#"{{"revision":"2.0","run":"f","total":2,"total_is_exact":true,"registered":2,"next":null,"names":[{a},{assigned}]}}"#),
        format!(r#"{{"total":2,"next":"ä","names":[{a}]}}{{"names":[{b}],"total":2,"next":null}}"#),
        r#"{"ä 🐍": ["U1", ["x", "y"]], "b": ["U2", []]}"#.into(),
        r#"{"\u00e4 \ud83d\udc0d": ["U1", "{'x', 'y'}"], "b": ["U2", "set()"]}"#.into(),
        "{\n\"ä 🐍\": {\"uri\": \"U1\", \"tags\": [\"x\", \"y\"]},\n\"b\": \"U2\"}".into(),
        r#"[["ä 🐍", ["U1", ["x", "y"]]], ["b", "U2"]]"#.into(),
        "[\"ä 🐍\", \"U1\", [\"x\", \"y\"]]\n[\"b\", \"U2\", []]".into(),
        r#"[{"Name":"ä 🐍","URI":"U1","Metadata":["x"],"tags":"y"},{"NAME":"b","pyro_uri":"U2","Tags":""}]"#.into(),
    ] {
        check(&text, TWO);
    }
}

#[test]
fn keys_of_records_can_be_registered_names() {
    check(
        r#"{"name":"U1","uri":"U2","Pyro.NameServer":"U3"}"#,
        &["name=1", "uri=2", "Pyro.NameServer=3"],
    );
    check(
        r#"{"name":"U1","uri":"U2","metadata":"U3"}"#,
        &["name=1", "uri=2", "metadata=3"],
    );
    check(
        r#"{"name":["U1",[]],"uri":["U2",["t"]]}"#,
        &["name=1", "uri=2 t"],
    );
    check(
        r#"{"names":["U1",["t"]],"next":["U2",[]]}"#,
        &["names=1 t", "next=2"],
    );
    check(r#"{"name":"U1","names":"U2"}"#, &["name=1", "names=2"]);
    check(
        r#"{"name":"U1","uri":"U2"}"#,
        &["warning: the name is a URI…", "PYRO:o@h:1=2"],
    );
    check(
        "{\"uri\":\"U1\"}\n{\"name\":\"b\",\"uri\":\"U2\"}",
        &["refused: line 1: no name", "b=2"],
    );
}

#[test]
fn no_key_is_dropped_in_silence() {
    check(
        "{\"name\":\"a\",\"uri\":\"U1\",\"room\":7}\n{\"name\":\"b\",\"uri\":\"U2\",\"room\":8,\"tags\":{}}",
        &[
            "warning: the key 'room' is ignored…(first on line 1)",
            "a=1",
            "warning: the key 'tags' is ignored…",
            "b=2",
        ],
    );
    check(
        r#"{"Name":"A","name":"a","uri":"U1"}"#,
        &["warning: the key 'Name' is ignored…", "a=1"],
    );
    check(
        r#"{"name":"a","name":"b","uri":"U1"}"#,
        &["refused: line 1: two values for name: 'a' and 'b'"],
    );
    check(
        r#"{"name":"a","Uri":"U1","URI":"U2"}"#,
        &["refused: line 1: two values for uri…"],
    );
    check(
        r#"{"name":"a","uri":"U1","metadata":["x"],"metadata":["y"]}"#,
        &["a=1 x+y"],
    );
    check(
        r#"{"name":"a","uri":"U1","metadata":[1]}"#,
        &["refused: line 1: a tag is 1, expected a string"],
    );
    check(r#"{"a":"U1","a":"U2"}"#, &["a=1", "a=2"]);
    check(
        r#"{"names":[{"name":"a","uri":"U1"}],"more":1}"#,
        &["a=1", "warning: the key 'more'…"],
    );
    let many: String = (0..300)
        .map(|key| format!("{{\"name\":\"a\",\"uri\":\"U\",\"k{key}\":1}}\n"))
        .collect();
    let mut warnings = findings(Cursor::new(many));
    warnings.retain(|line| line.starts_with("warning"));
    assert_eq!(warnings.len(), 101);
    assert!(warnings[100].contains("from line 101 on are not shown"));
}

#[test]
fn damaged_json_loses_only_what_is_named() {
    check(
        r#"[{"name":"b","uri":"U2"},{"tags": NaN}]"#,
        &["b=2", "refused: …invalid JSON: expected value, at 'NaN}'"],
    );
    let b = r#"{"name":"b","uri":"U2"}"#;
    for first in [
        "garbage",
        r#"{"name":"a","#,
        r#"{"name":"a","uri":"PYR"#,
        "{}",
    ] {
        check(&format!("{first}\n{b}\n"), &["refused: line 1: …", "b=2"]);
    }
    check(
        &format!("[{{\"name\":1,\"uri\":\"U1\"}},\n{b}]"),
        &["refused: line 1, entry 1: name is 1…", "b=2"],
    );
    check(
        &format!("[\n{b},\n{{\"name\":\"c\",\"uri\":\"U3"),
        &["b=2", "fault: the JSON is cut off on line 3…"],
    );
    check(
        &format!("[{b}\n{b}]"),
        &["b=2", "fault: invalid JSON on line 2: expected ',' or ']'…"],
    );
    check(
        &format!("Names\n[{b}]"),
        &["b=2", "warning: the text before line 2…"],
    );
    check(
        r#"{"a":"U1","b":5,"c":"U3"}"#,
        &[
            "a=1",
            "refused: line 1, entry 2: 'b': expected a URI, found 5",
            "c=3",
        ],
    );
    check(
        &format!(r#"{{"next":"b","names":[{b}]}}"#),
        &["b=2", "fault: this is one page…after 'b'…nsctl export…"],
    );
    check(
        &format!(r#"{{"total":5,"next":null,"names":[{b}]}}"#),
        &["b=2", "warning: this has 1 of 5 names…"],
    );
}

#[test]
fn a_long_document_on_one_line_is_read() {
    let members: Vec<_> = (0..3000)
        .map(|number| format!("\"{number:0500}\":\"PYRO:o@h:1\""))
        .collect();
    let found = findings(Cursor::new(format!("{{{}}}", members.join(","))));
    assert!(
        found
            .into_iter()
            .eq((0..3000).map(|number| format!("{number:0500}=1")))
    );
}

fn listing(lines: &str) -> String {
    format!("--------START LIST \n{lines}\n--------END LIST \n")
}

#[test]
fn listings_of_both_pythons_are_read() {
    for tags in [
        "['y', 'x']",
        "{'x', 'y'}",
        "[u'x', u'y']",
        "set([u'x', 'y'])",
        "('x', 'y')",
        "frozenset({'x', \"y\"})",
    ] {
        let text = listing(&format!("ä 🐍 --> U1\n    metadata: {tags}\nb --> U2"));
        check(&text, TWO);
        check(
            &format!(
                "$ pyro4-nsc -v list\nName server found: PYRO:Pyro.NameServer@h:9\n{text}Done.\n"
            ),
            TWO,
        );
        check(
            &text
                .lines()
                .map(|line| format!("  {line}  \n"))
                .collect::<String>(),
            TWO,
        );
    }
    check(
        &listing(
            r"a --> U1
    metadata: [u'\xe9t\xe9', '\xc3\xa4', u'\u65e5']",
        ),
        &["a=1 ä+été+日"],
    );
    check(
        &listing("a --> U9 --> U1\n    metadata: ['t --> U8']\nmetadata: [] --> U2\n --> U3"),
        &[
            "a --> PYRO:o@h:9=1 t --> PYRO:o@h:8",
            "metadata: []=2",
            "=3",
        ],
    );
    check(
        "a --> U1\n",
        &["warning: there are entries without START LIST…", "a=1"],
    );
}

#[test]
fn a_damaged_listing_registers_nothing_wrong() {
    let whole = listing("a --> PYRO:o@h:4000\n    metadata: ['t']\nb --> PYRO:o@h:5000");
    for len in "--------START LIST".len()..whole.find("END LIST").unwrap() {
        let found = findings(Cursor::new(whole[..len].to_owned()));
        assert!(
            found.last().unwrap().contains("listing is cut off"),
            "{found:?}"
        );
        let mut entries = found.iter().filter(|line| line.contains('='));
        assert!(entries.all(|line| line == "a=4000 t"), "{found:?}");
    }
    check(
        &listing("two\nlines --> U1\nb --> U2"),
        &["refused: line 3: line 2 is not an entry…", "b=2"],
    );
    check(
        &listing("a --> U1\nb -> U2\n    metadata: ['t']"),
        &["a=1", "refused: line 3: expected NAME --> URI…"],
    );
    check(
        &listing("a --> U1\n    metadata: ['t',"),
        &["refused: line 2, 'a': line 3: the tags…"],
    );
    check(
        &format!("--------START LIST\na --> U1\n{}", listing("b --> U2")),
        &[
            "refused: line 2, 'a'…",
            "refused: line 3: the listing before…",
            "b=2",
        ],
    );
}

#[test]
fn csv_is_read_as_people_save_it() {
    for text in [
        "name,uri,tags\nä 🐍,U1,\"x, y\"\nb,U2,\n",
        "Name;URI;Metadata\nä 🐍;U1;x,y\nb;U2",
        "TAGS\t Pyro URI \tNAME\nx;y\tU1\tä 🐍\n\tU2\tb\n",
        "sep=|\nname|uri|tags\nä 🐍|U1|x;y\nb|U2|",
        "Names of the 5\" lab,,,,\n,,,,\n\n,name,uri,tags,\n,ä 🐍,U1,x;y,\n,,,,\n,b,U2,,\n,,,,\n",
        "\"name\", \"uri\", \"tags\"\n\"ä 🐍\" , \"U1\" , \"['x', 'y']\"\n\"b\", U2 , \"[]\"\n",
        "# name,uri,Tag 1,Tag 2,revision\nä 🐍,U1,x,y,1.0\n# a comment: one, two\nb,U2\n",
        "```\n# name, uri\nname,tags,uri\nä 🐍,x;y,U1\nURI,Name\nU2,b\n```\n",
        "name,uri,tags\nä 🐍,U1,\"x\ny\"\nname,uri,tags\nb,U2,set()\n",
    ] {
        check(text, TWO);
    }
    check_bytes(
        "name,uri,tags\rä 🐍,PYRO:o@h:1,x;y\rb,PYRO:o@h:2\r".as_bytes(),
        TWO,
    );
    check(
        "name,uri,tags\n\" a,\"\"b\"\"\n\",U1,\"[\"\"x,y\"\"]\"\n5\" disk,U2\nname,U3",
        &[
            "warning: invisible…",
            "warning: spaces inside the quotes…",
            " a,\"b\"\n=1 x,y",
            "5\" disk=2",
            "name=3",
        ],
    );
}

#[test]
fn no_cell_is_dropped_in_silence() {
    check(
        "name,uri,tags\na\u{a0}b,U1,N/A",
        &[
            "warning: invisible characters…",
            "warning: 'N/A' is imported as a tag…",
            "a\u{a0}b=1 N/A",
        ],
    );
    check(
        "name,uri,room,\na,U1,7,x\nb,U2,8,y",
        &[
            "warning: column 4 is ignored…",
            "warning: the column 'room' is ignored…",
            "a=1",
            "b=2",
        ],
    );
    check(
        "name,uri,tags\na,U1,x,y\nb,U2",
        &["refused: line 2: 'y' is in column 4…", "b=2"],
    );
    check(
        "name,uri\n,U1\na\n\"c\"d,U3",
        &[
            "refused: line 2: no name",
            "refused: line 3: no URI",
            "refused: line 4: text follows…",
        ],
    );
    check(
        "name,uri,uri\na,U1,U2\nb,U2,U2",
        &["refused: line 2: two values for uri…", "b=2"],
    );
    check(
        "a,U1\nname,uri\nb,U2",
        &["refused: line 1: this row is above the header", "b=2"],
    );
    check(
        "name,uri\na ,U1\n#b,U2",
        &[
            "warning: spaces…",
            "a=1",
            "warning: a name that starts like a comment…",
            "#b=2",
        ],
    );
    check(
        "name,uri,tags\na,U1,x|y\nb,U2,[x]",
        &[
            "warning: | is part…",
            "a=1 x|y",
            "refused: line 3: the tags '[x]'…",
        ],
    );
    check(
        "name,uri\na,U1\n\"b,U2\nc,U3\n",
        &["a=1", "fault: the quote on line 3 is not closed…"],
    );
}

#[test]
fn windows_1252_is_named_in_each_format() {
    for text in [
        "{\"name\":\"ü\",\"uri\":\"U\"}\n{\"name\":\"b\",\"uri\":\"PYRO:o@h:2\"}",
        "[{\"name\":\"ü\",\"uri\":\"U\"},{\"name\":\"b\",\"uri\":\"PYRO:o@h:2\"}]",
        "name;uri\nü;PYRO:o@h:1\nb;PYRO:o@h:2",
        &listing("ü --> PYRO:o@h:1\n    metadata: ['t']\nb --> PYRO:o@h:2"),
        &listing("a --> PYRO:o@h:1\n    metadata: ['ü']\nb --> PYRO:o@h:2"),
    ] {
        let bytes: Vec<u8> = text
            .chars()
            .map(|char| u8::try_from(char).unwrap())
            .collect();
        check_bytes(
            &bytes,
            &[
                "refused: …not UTF-8: it has the byte 0xfc, perhaps in Windows-1252…",
                "b=2",
            ],
        );
    }
}

#[test]
fn a_file_of_another_kind_gets_one_message() {
    for (text, message) in [
        ("-----BEGIN CERTIFICATE-----\nMII\n", "nsctl imports JSON"),
        ("# settings\nhost = \"alpha\"\n", "nsctl imports JSON"),
        (
            "[[rule]]\nwho = \"unix\"\nmay = [\n  \"read\",\n]\n",
            "nsctl imports JSON",
        ),
        (
            "<!doctype html>\n<script>\n{\n\"a\": 1}\n",
            "nsctl imports JSON",
        ),
        ("{'a': 'U1',\n 'b': 'U2'}\n", "nsctl imports JSON"),
        ("[(u'a', u'U1')]", "nsctl imports JSON"),
        ("a,U1\nb,U2\n", "name,uri,tags"),
        (
            "NAME  URI  METADATA\na  U1\n",
            "a comma, a semicolon or a tab",
        ),
        (
            "{\"level\":\"info\"}\n{\"level\":\"warn\"}\n",
            "found 'level'",
        ),
        (
            "[\n{\"id\":\"a\",\"address\":\"U1\"},\n{\"id\":\"b\",\"address\":\"U2\"}]",
            "found 'id', 'address'",
        ),
        ("[\"a\", \"b\"]", "expected an object"),
        ("Dear all,\nthe names:\n", "not recognised"),
    ] {
        check(text, &[&format!("fault: …{message}…")]);
    }
    for (bytes, message) in [
        (&b"PK\x03\x04\x14\0"[..], "xlsx"),
        (b"\x1f\x8b\x08\0", "unpack it"),
        (b"n\0a\0m\0e\0,\0u\0r\0i\0\n\0", "save it as UTF-8"),
        (b"\x7fELF\x02\x01\x01\0\0\0", "binary data"),
        (b"\xff\xfe\0\0a\0\0\0", "UTF-32"),
        (
            b"\0\0\0\0\0\0\0\0\0\0\0\0\x61\x15\x06\0",
            "pyro4-ns -n localhost",
        ),
    ] {
        check_bytes(bytes, &[&format!("fault: …{message}…")]);
    }
    for text in [
        "",
        "\n# nothing\n",
        "[]",
        "{}",
        "name,uri\n",
        "--------START LIST\n--------END LIST",
    ] {
        check(text, &["warning: the source is empty…"]);
    }
}

#[test]
#[ignore = "slow"]
fn an_input_without_an_end_is_not_held() {
    for (start, filler, message) in [
        ("", b'x', "not recognised"),
        ("", b' ', "not recognised"),
        ("[{\"name\": \"", b'x', "longer than 16777216 bytes"),
        ("[", b'[', "longer than 16777216 bytes"),
    ] {
        let found = findings(Cursor::new(start).chain(io::repeat(filler)));
        assert!(
            matches!(&found[..], [only] if only.contains(message)),
            "{found:?}"
        );
    }
    let long = "x".repeat(1 << 20) + "\n";
    let text = format!("name,uri\n\"{}\",U", long.repeat(18));
    check_bytes(
        text.as_bytes(),
        &["fault: the quote on line 2 is not closed…"],
    );
    let text = format!(
        "{{\"name\":\"a\",\"uri\":\"U\"}}\n{}\n{{\"name\":\"b\",\"uri\":\"U\"}}",
        "x".repeat(17 << 20)
    );
    check_bytes(
        text.as_bytes(),
        &["a=U", "refused: line 2: longer than 16777216 bytes", "b=U"],
    );
    check_bytes(
        format!("name,uri\na,U{}", ",".repeat(20_000)).as_bytes(),
        &["refused: line 2: more than 16384 columns"],
    );
}

#[test]
fn a_listing_that_a_mail_has_quoted_loses_the_marks() {
    let text = listing("ä 🐍 --> U1\n    metadata: {'x', 'y'}\n\nb --> U2");
    for mark in ["> ", ">", "> > ", ">> "] {
        let lines = text.lines().map(|line| format!("{mark}{line}\n"));
        check(&format!("You wrote:\n{}", lines.collect::<String>()), TWO);
    }
    check(
        "> a --> U1\n>     metadata: ['t']",
        &["warning: there are…", "warning: '> ' before…", "a=1 t"],
    );
    check(&listing("> a --> U1"), &["> a=1"]);
}

#[test]
fn an_ambiguous_cell_gets_one_warning_with_the_way_to_the_other_reading() {
    for (cell, tags, advice) in [
        (r#""gpib", "class4""#, "class4+gpib", "JSON list"),
        ("'gpib', 'a,b'", "a,b+gpib", "JSON list"),
        ("“gpib”, “class 4”", "class 4+gpib", "JSON list"),
        ("632,8nm", "632+8nm", "';'"),
        ("#gpib #class4", "#gpib #class4", "',;#'"),
        ("gpib class4", "gpib class4", "',; '"),
    ] {
        let row = format!("a;U1;\"{}\"\n", cell.replace('"', "\"\""));
        let (warning, entry) = (
            format!("warning: …{advice} (first on line 2: …"),
            format!("a=1 {tags}"),
        );
        check(
            &format!("name;uri;tags\n{row}{row}"),
            &[&warning, &entry, &entry],
        );
    }
    for (cell, separators, expected) in [
        ("632,8nm; a", ";", "632,8nm+a"),
        ("#a #b", ",;#", "a+b"),
        ("a b", ",; ", "a+b"),
        ("a, b", "", "a, b"),
    ] {
        let mut take = |found| panic!("{found:?}");
        let mut sink = Sink::new(&mut take);
        sink.tag_separators = Some(separators.into());
        let tags = super::tags::from_cell(cell, 1, &mut sink).unwrap();
        assert_eq!(Vec::from_iter(tags).join("+"), expected);
    }
}
