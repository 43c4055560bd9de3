//! Properties of characters. They come from a library, because those of Rust's own change with the compiler.

use icu_properties::props::{Alphabetic, GeneralCategory, GeneralCategoryGroup};
use icu_properties::{CodePointMapData, CodePointSetData};

/// Python's `str.isprintable` for one character: false for controls, formats, private and unassigned characters, and
/// for all separators but the space.
#[inline]
pub fn is_printable(character: char) -> bool {
    if character.is_ascii() {
        return !character.is_ascii_control();
    }
    let unprintable = GeneralCategoryGroup::Other.union(GeneralCategoryGroup::Separator);
    !is_in(character, unprintable)
}

/// Returns true for the letters of all scripts, and for the marks that stand for vowels in some.
#[inline]
pub fn is_alphabetic(character: char) -> bool {
    if character.is_ascii() {
        return character.is_ascii_alphabetic();
    }
    CodePointSetData::new::<Alphabetic>().contains(character)
}

/// Returns true for the digits and other numerals of all scripts.
#[inline]
pub fn is_numeric(character: char) -> bool {
    is_in(character, GeneralCategoryGroup::Number)
}

/// Returns true if the character is [alphabetic](is_alphabetic) or [numeric](is_numeric).
#[inline]
pub fn is_alphanumeric(character: char) -> bool {
    is_alphabetic(character) || is_numeric(character)
}

#[inline]
fn is_in(character: char, group: GeneralCategoryGroup) -> bool {
    group.contains(CodePointMapData::<GeneralCategory>::new().get(character))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn letters_and_numerals_of_all_scripts_are_alphanumeric() {
        // U+093F is a vowel sign of Devanagari.
        for letter in "aZé名\u{93f}".chars() {
            assert!(is_alphabetic(letter) && !is_numeric(letter), "{letter}");
        }
        for numeral in "7٣½".chars() {
            assert!(is_numeric(numeral) && !is_alphabetic(numeral), "{numeral}");
        }
        for other in "_- €\u{301}\u{200b}\u{10ffff}".chars() {
            assert!(!is_alphanumeric(other), "{other}");
        }
    }
}
