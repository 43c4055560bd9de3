//! Text in each form that people save, through each way to read it.

#![allow(clippy::unwrap_used)]

use std::io::BufReader;

use hearth_text::{DecodeError, Lines, Secrets, SecretsError, TextFile, content_lines, decode};

/// U+010A and U+0A05 have the byte of a line end in UTF-16, and the last character takes two units.
const TEXT: &str = "# Schlüssel\n\n  one \u{10a}\u{a05}\u{100}\ntwo # \u{1f600}\n";

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes).collect()
}

fn forms(text: &str) -> Vec<Vec<u8>> {
    let mut forms = Vec::new();
    for end in ["\n", "\r\n", "\r\r\n", "\r"] {
        let text = text.replace('\n', end);
        let marked = format!("\u{feff}{text}");
        forms.push(utf16(&marked, u16::to_le_bytes));
        forms.push(utf16(&marked, u16::to_be_bytes));
        forms.extend([marked.into_bytes(), text.into_bytes()]);
    }
    forms
}

/// Reads the lines from an input that gives one byte at a time.
fn lines(bytes: &[u8], len_max: usize) -> Vec<Result<String, DecodeError>> {
    let lines = Lines::new(BufReader::with_capacity(1, bytes), len_max).unwrap();
    lines.map(|line| line.unwrap().text).collect()
}

#[test]
fn every_form_gives_the_same_text_also_when_files_are_joined() {
    for text in [TEXT, "a", "\n", ""] {
        for form in forms(text) {
            assert_eq!(decode(&form).as_deref(), Ok(text), "{form:x?}");
        }
    }
    let twice = TEXT.repeat(2);
    for form in forms(TEXT) {
        let joined = form.repeat(2);
        assert_eq!(decode(&joined).as_ref(), Ok(&twice), "{form:x?}");
        let expected: Vec<_> = twice.lines().map(|line| Ok(line.to_owned())).collect();
        assert_eq!(lines(&joined, 200), expected, "{form:x?}");
    }
}

#[test]
fn other_bytes_are_named_by_line_or_encoding() {
    let appended = |text| [b"one\n".to_vec(), utf16(text, u16::to_le_bytes)].concat();
    let not_utf8 = DecodeError::NotUtf8 {
        line: 2,
        byte: 0xfc,
    };
    for (bytes, error) in [
        (&b"one\nSchl\xfcssel\n"[..], not_utf8),
        (&appended("two"), DecodeError::Zero { line: 2 }),
        (&appended("\u{feff}two"), DecodeError::Zero { line: 2 }),
        (b"\xff\xfea\0\n\0b", DecodeError::NotUtf16 { line: 2 }),
        (b"\xfe\xff\xd8\x00\0a", DecodeError::NotUtf16 { line: 1 }),
        (
            b"\xff\xfea\0\n\0\x00\xd8",
            DecodeError::NotUtf16 { line: 2 },
        ),
        (b"\xff\xfe\0\0a\0\0\0", DecodeError::Zero { line: 1 }),
        (b"\0\0\0a", DecodeError::Zero { line: 1 }),
        (b"a\0\xfc\0", DecodeError::Zero { line: 1 }),
    ] {
        assert_eq!(decode(bytes), Err(error), "{bytes:x?}");
        assert_eq!(lines(bytes, 100).pop(), Some(Err(error)));
    }
    assert_eq!(decode("\u{fffd}".as_bytes()).unwrap(), "\u{fffd}");
}

#[test]
fn damage_in_utf16_is_found_wherever_a_buffer_ends() {
    for len in (8180..8200).chain(4085..4100) {
        let mut bytes = utf16(&format!("\u{feff}{}", "a".repeat(len)), u16::to_le_bytes);
        bytes.extend(b"\x00\xdca\0");
        assert_eq!(decode(&bytes), Err(DecodeError::NotUtf16 { line: 1 }));
    }
}

#[test]
fn the_lines_after_a_long_one_are_read() {
    let forms = forms(&format!("a\n{}\nb", "x".repeat(50)));
    for form in forms.into_iter().filter(|form| form.contains(&b'\n')) {
        let too_long = DecodeError::LineTooLong {
            line: 2,
            len_max: 10,
        };
        let expected = [Ok("a".to_owned()), Err(too_long), Ok("b".to_owned())];
        assert_eq!(lines(&form, 10), expected, "{form:x?}");
    }
    assert!(matches!(
        lines(b"abc\nabcd\nabcd", 4)[..],
        [Ok(_), Err(_), Ok(_)]
    ));
}

#[test]
fn comments_and_blank_lines_are_no_content() {
    let found: Vec<_> = content_lines("#a\n\t# b\n \n c \nd # e").collect();
    assert_eq!(found, [(4, "c"), (5, "d # e")]);
}

#[test]
fn an_error_names_the_option_and_the_file() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("rules");
    let name = path.display();
    let file = TextFile::new(&path, 4).named_by("--access");
    let error = || file.read().unwrap_err().to_string();
    assert!(error().starts_with(&format!("--access: cannot read {name}: No such file")));
    std::fs::write(&path, b"a\n\xe4").unwrap();
    assert!(error().starts_with(&format!("--access: {name}: line 2 is not UTF-8")));
    std::fs::write(&path, "abcde").unwrap();
    assert!(error().starts_with(&format!("--access: {name} has more than 4 bytes")));
    std::fs::write(&path, "ab\r\n").unwrap();
    assert_eq!(file.read().unwrap(), "ab\n");
    let endless = TextFile::new("/dev/zero", 4).read().unwrap_err();
    assert!(endless.to_string().starts_with("/dev/zero has more"));
}

#[test]
fn every_form_of_a_key_file_has_the_same_keys_and_no_comment_is_valid() {
    for text in [
        "# the lab\n\nfirst key\n  # old\n second \n",
        "first key\nsecond\n# the lab",
        "\nfirst key\nsecond",
    ] {
        for form in forms(text) {
            let secrets = Secrets::parse(&form, 2).unwrap();
            assert_eq!(secrets.listed, [&b"first key"[..], b"second"], "{form:x?}");
            assert_eq!(secrets.is_terminated, !text.ends_with("second"));
            for valid in secrets.undecoded {
                let letters: Vec<u8> = valid.into_iter().filter(|&byte| byte != 0).collect();
                assert!(String::from_utf8_lossy(&letters).contains("first key"));
            }
            let too_many = SecretsError::TooMany {
                count: 2,
                count_max: 1,
            };
            assert_eq!(Secrets::parse(&form, 1), Err(too_many));
        }
    }
    let marked = Secrets::parse("\u{feff}key\r\n".as_bytes(), 1).unwrap();
    assert_eq!(marked.into_all(), [b"key", "\u{feff}key".as_bytes()]);
}

#[test]
fn a_file_without_a_key_is_refused_in_any_encoding() {
    let mut comments = [forms("# the lab\n#old key\n"), forms("# ключ")].concat();
    comments.extend([
        b"#Schl\xfcssel des Labors\r\n".to_vec(),
        b"# \xea\xeb\xfe\xf7\n".to_vec(),
        b"#the lab\x1a".to_vec(),
        b"#Schl\xfcssel des Labors".to_vec(),
        b"\n#the lab\r\n#Schl\xfcssel".to_vec(),
        b"# put the key here\n\0".to_vec(),
    ]);
    for form in comments {
        let found = Secrets::parse(&form, 8);
        assert_eq!(found, Err(SecretsError::OnlyComments), "{form:x?}");
    }
    for form in [forms(""), forms(" \n\n")].concat() {
        assert_eq!(Secrets::parse(&form, 8), Err(SecretsError::Empty));
    }
}

#[test]
fn text_that_could_pass_for_a_binary_key_is_refused() {
    let mut files = vec![b"\xff\xfe\0\0#\0\0\0a\0\0\0".to_vec()];
    for text in [
        "0123456789abcdef\n",
        "# ключ\nключ\n",
        "\u{feff}Schlüssel\n",
    ] {
        files.extend([utf16(text, u16::to_le_bytes), utf16(text, u16::to_be_bytes)]);
    }
    for file in files {
        let found = Secrets::parse(&file, 8);
        assert_eq!(found, Err(SecretsError::Ambiguous), "{file:x?}");
    }
}

#[test]
fn random_bytes_are_one_key_and_never_another() {
    let mut state = 1u64;
    let mut random = || {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (state >> 56) as u8
    };
    let starts: [&[u8]; 7] = [
        b"",
        b"\xff\xfe",
        b"\xfe\xff",
        b"\xef\xbb\xbf",
        b"a\0",
        b"\0a",
        b"#",
    ];
    for start in starts {
        for _ in 0..2000 {
            let key: Vec<u8> = start
                .iter()
                .copied()
                .chain((0..32).map(|_| random()))
                .collect();
            let found = Secrets::parse(&key, 1).map(Secrets::into_all);
            // Only what also reads as a text is refused.
            let reads_as_text = decode(&key).is_ok()
                || matches!(key[..], [_, 0, _, 0, ..] | [0, _, 0, _, ..])
                || key.trim_ascii_start().starts_with(b"#")
                    && !key[..key.len() - 1]
                        .iter()
                        .any(|it| matches!(it, 0..9 | 14..32 | 127));
            if found.is_ok() || !reads_as_text {
                assert_eq!(found, Ok(vec![key.trim_ascii().to_vec()]), "{key:x?}");
            }
        }
    }
    let remark = Secrets::parse(b"0123456789abcdef\n#Schl\xfcssel", 1).unwrap();
    assert!(remark.flaw.is_some());
    let latin = Secrets::parse(b"# Schl\xfcssel\n0123456789abcdef\n", 1).unwrap();
    assert_eq!(latin.listed, [b"# Schl\xfcssel\n0123456789abcdef"]);
    assert!(matches!(
        latin.flaw,
        Some(DecodeError::NotUtf8 { line: 1, .. })
    ));
}
