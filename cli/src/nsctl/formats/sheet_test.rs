//! Tests of the way through CSV and back.

use std::io::Cursor;
use std::ops::ControlFlow;

use hearth_cli::{Listing, Registration};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::file::NamesFile;
use super::sheet;
use super::sink::{Found, Sink};

const PIECES: &str = "a~ü~🐍~=~+~-~@~＝~'~\"~“~”~,~;~|~ ~\t~\r~\n~\0~\\~\\u0041~#~//~```~[~]~{~set()~007~1e3~1,5~TRUE~mar1~none~\
                      name~uri~tags~sep=~PYRO:o@h:1~ --> ~> ~\u{a0}~\u{85}~\u{2028}~\u{202e}~\u{feff}~\u{fffd}~\u{1a}";

fn hostile(random: &mut SmallRng) -> String {
    let pieces: Vec<&str> = PIECES.split('~').collect();
    let piece = |random: &mut SmallRng| match random.random_ratio(1, 20) {
        true => random.random::<char>().to_string(),
        false => (*pieces.choose(random).unwrap()).to_owned(),
    };
    (0..random.random_range(0..4))
        .map(|_| piece(random))
        .collect()
}

#[test]
fn any_registry_comes_back_equal_and_no_cell_is_a_formula() {
    for seed in 0..300 {
        let random = &mut SmallRng::seed_from_u64(seed);
        let mut listing = Listing::new();
        for _ in 0..random.random_range(1..40) {
            let uri = format!("PYRO:{}@h{}", hostile(random), hostile(random));
            let metadata = (0..random.random_range(0..3))
                .map(|_| hostile(random))
                .collect();
            listing.insert(hostile(random), Registration { uri, metadata });
        }
        let mut bytes = Vec::new();
        sheet::write(&listing, &[].into(), &mut bytes).unwrap();
        assert!(
            !bytes.contains(&b';') && !bytes.contains(&b'\t'),
            "seed {seed}"
        );
        let (mut parser, mut rest, mut cell) = (csv_core::Reader::new(), &bytes[..], [0; 500]);
        while !rest.is_empty() {
            let (_, read_len, len) = parser.read_field(rest, &mut cell);
            assert!(
                len == 0 || !b"=+-@ \r\n0123456789".contains(&cell[0]),
                "seed {seed}"
            );
            rest = &rest[read_len..];
        }
        let mut back = Listing::new();
        let mut take = |found| {
            let Found::Entry(entry) = found else {
                panic!("seed {seed}: {found:?}")
            };
            back.insert(entry.name, entry.registration);
            ControlFlow::Continue(())
        };
        let file = NamesFile::from_input(Box::new(Cursor::new(bytes)), None).unwrap();
        file.read(&mut Sink::new(&mut take)).unwrap();
        assert_eq!(back, listing, "seed {seed}");
    }
}

#[test]
fn the_cells_of_the_first_format_keep_their_meaning() {
    for plain in ["camera.1", "decoder.1", "may", "Öl, \"kalt\"", "a\\n", "_x"] {
        assert_eq!(sheet::text(plain), plain);
        assert_eq!(
            sheet::unmarked(&format!("'{}", plain.replace('\\', ""))),
            None
        );
    }
    for (value, cell) in [
        ("", "'"),
        ("=1+1", "'=1+1"),
        ("007", "'007"),
        ("Sep-2", "'Sep-2"),
        ("true", "'true"),
        ("'a", "''a"),
        ("a;\n\\ ", r"'a\u003b\u000a\\\u0020"),
    ] {
        assert_eq!(sheet::text(value), cell);
        assert_eq!(sheet::unmarked(cell).unwrap(), value);
    }
    let tags = |all: &[&str]| sheet::tags(&all.iter().map(|it| (*it).to_owned()).collect());
    assert_eq!(
        [tags(&["a", "b"]), tags(&["a,b"]), tags(&["7"])],
        ["a, b", r#"["a,b"]"#, r#"["7"]"#]
    );
}
