//! The rules of Python's `optparse`: options may stand anywhere before `--`, long options may be shortened, short
//! options may be joined.

use std::slice::Iter;

use hearth_wire::repr::str_repr;
use hearth_wire::uri::python_int;

use crate::command_line::{Argument, Given, Halt, Opt, Parsed};

pub(crate) fn parse(options: &[Opt], arguments: &[String]) -> Result<Parsed, Halt> {
    let mut parsed = Parsed::default();
    let mut rest = arguments.iter();
    while let Some(argument) = rest.next() {
        if argument == "--" {
            parsed.words.extend(rest.cloned());
            break;
        } else if argument.starts_with("--") {
            parsed.given.push(long(options, argument, &mut rest)?);
        } else if let Some(letters) = argument.strip_prefix('-').filter(|text| !text.is_empty()) {
            short(options, letters, &mut rest, &mut parsed)?;
        } else {
            parsed.words.push(argument.clone());
        }
    }
    Ok(parsed)
}

fn long(
    options: &[Opt],
    argument: &str,
    rest: &mut Iter<'_, String>,
) -> Result<(&'static str, Given), Halt> {
    let (typed, mut value) = match argument.split_once('=') {
        Some((typed, value)) => (typed, Some(value.to_owned())),
        None => (argument, None),
    };
    let option = find_long(options, typed)?;
    if option.argument.is_needed() {
        value = value.or_else(|| rest.next().cloned());
    } else if value.is_some() {
        return mistake(format!("{} option does not take a value", option.long));
    }
    Ok((option.long, read(option, option.long, value)?))
}

/// Returns the option whose name is `typed` or unambiguously begins with it.
fn find_long<'a>(options: &'a [Opt], typed: &str) -> Result<&'a Opt, Halt> {
    if let Some(exact) = options.iter().find(|option| option.long == typed) {
        return Ok(exact);
    }
    let begins = |option: &&Opt| option.long.starts_with(typed);
    let matches: Vec<&Opt> = options.iter().filter(begins).collect();
    match matches.as_slice() {
        [only] => Ok(only),
        [] => mistake(format!("no such option: {typed}")),
        several => {
            let mut names: Vec<&str> = several.iter().map(|option| option.long).collect();
            names.sort_unstable();
            let names = names.join(", ");
            mistake(format!("ambiguous option: {typed} ({names}?)"))
        }
    }
}

fn short(
    options: &[Opt],
    letters: &str,
    rest: &mut Iter<'_, String>,
    parsed: &mut Parsed,
) -> Result<(), Halt> {
    let mut letters = letters.chars();
    while let Some(letter) = letters.next() {
        let name = format!("-{letter}");
        let Some(option) = options.iter().find(|option| option.short == name) else {
            return mistake(format!("no such option: {name}"));
        };
        let value = match letters.as_str() {
            _ if !option.argument.is_needed() => None,
            "" => rest.next().cloned(),
            attached => Some(attached.to_owned()),
        };
        parsed
            .given
            .push((option.long, read(option, &name, value)?));
        if option.argument.is_needed() {
            break;
        }
    }
    Ok(())
}

/// Reads the value of an option that was typed as `name`.
fn read(option: &Opt, name: &str, value: Option<String>) -> Result<Given, Halt> {
    match (option.argument, value) {
        (Argument::Help, _) => Err(Halt::Help),
        (Argument::None, _) => Ok(Given::Flag),
        (_, None) => mistake(format!("{name} option requires 1 argument")),
        (Argument::Text, Some(text)) => Ok(Given::Text(text)),
        (Argument::Int, Some(text)) => match number(&text) {
            Some(number) => Ok(Given::Int(number)),
            None => {
                let text = str_repr(&text);
                mistake(format!("option {name}: invalid integer value: {text}"))
            }
        },
    }
}

fn mistake<T>(reason: String) -> Result<T, Halt> {
    Err(Halt::Mistake(reason))
}

/// Reads a number as `optparse` does: its start tells whether it is hexadecimal, binary, octal or decimal.
fn number(text: &str) -> Option<i64> {
    let start = text.get(..2).unwrap_or_default().to_ascii_lowercase();
    match start.as_str() {
        "0x" => python_int_in(text, 16, 'x'),
        "0b" => match text.get(2..) {
            Some("") => Some(0),
            rest => python_int_in(rest?, 2, 'b'),
        },
        _ if text.starts_with('0') => python_int_in(text, 8, 'o'),
        _ => python_int(text),
    }
}

/// Python's `int(text, radix)`. The digits may have the prefix of their radix, and single underscores between them.
fn python_int_in(text: &str, radix: u32, prefix: char) -> Option<i64> {
    let digits = text.trim();
    let digits = match digits.strip_prefix('0') {
        Some(rest) if rest.to_ascii_lowercase().starts_with(prefix) => {
            let rest = rest.get(1..)?;
            rest.trim_prefix('_')
        }
        _ => digits,
    };
    let is_number = |group: &str| !group.is_empty() && group.chars().all(|c| c.is_digit(radix));
    if !digits.split('_').all(is_number) {
        return None;
    }
    i64::from_str_radix(&digits.replace('_', ""), radix).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPTIONS: &[Opt] = &[
        Opt::new("-h", "--help", Argument::Help),
        Opt::new("-n", "--host", Argument::Text),
        Opt::new("-p", "--port", Argument::Int),
        Opt::new("-v", "--verbose", Argument::None),
        Opt::new("", "--bchost", Argument::Text),
    ];

    fn parsed(arguments: &[&str]) -> Result<Parsed, Halt> {
        let arguments: Vec<String> = arguments.iter().map(|text| (*text).to_owned()).collect();
        parse(OPTIONS, &arguments)
    }

    #[test]
    fn options_stand_anywhere_and_may_be_shortened_and_joined() {
        let options = parsed(&["lookup", "-vnhost", "x", "--por=0x10", "--", "-n"]);
        let options = options.expect("valid options");
        assert_eq!(options.text("--host"), Some("host"));
        assert_eq!(options.int("--port"), Some(16));
        assert!(options.has("--verbose"));
        assert_eq!(options.words, ["lookup", "x", "-n"]);
    }

    #[test]
    fn mistakes_read_as_in_optparse() {
        for (arguments, reason) in [
            (&["-z"][..], "no such option: -z"),
            (&["--zz=1"], "no such option: --zz"),
            (&["--h"], "ambiguous option: --h (--help, --host?)"),
            (&["-n"], "-n option requires 1 argument"),
            (&["--ho"], "--host option requires 1 argument"),
            (&["--verb=1"], "--verbose option does not take a value"),
            (&["-p", "abc"], "option -p: invalid integer value: 'abc'"),
            (&["--port=09"], "option --port: invalid integer value: '09'"),
        ] {
            assert_eq!(
                parsed(arguments),
                mistake(reason.to_owned()),
                "{arguments:?}"
            );
        }
        assert_eq!(parsed(&["-vh", "-z"]), Err(Halt::Help));
    }

    #[test]
    fn the_start_of_a_number_tells_its_radix() {
        for (text, expected) in [
            ("10", Some(10)),
            ("0x_1f", Some(31)),
            ("0b101", Some(5)),
            ("0b", Some(0)),
            ("017", Some(15)),
            ("0o17", Some(15)),
            ("0_7", Some(7)),
            ("0", Some(0)),
            ("-5", Some(-5)),
            ("1_0", Some(10)),
            ("0x", None),
            ("09", None),
            ("0__7", None),
            ("0x+1", None),
        ] {
            assert_eq!(number(text), expected, "{text}");
        }
    }
}
