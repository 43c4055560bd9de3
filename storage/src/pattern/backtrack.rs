//! The backtracking engine, which runs any pattern. Like CPython's own engine, it tries one
//! alternative after the other. Each step is counted, and nothing is kept on the stack of the thread.

mod compile;

use icu_casemap::CaseMapper;

use self::compile::Compiler;
use super::PatternError;
use super::ast::{Alternatives, Greed};
use super::steps::Steps;

/// Steps for one instruction. A byte in the linear engine takes one, and so does a character in a repetition of one.
const INSTRUCTION_COST: u64 = 3;

/// Bytes that a search for one character passes in a step.
const SEARCHED_PER_STEP: usize = 8;

/// Maximum number of alternatives and earlier values that are remembered, of 32 bytes each.
const MEMORY_COUNT_MAX: usize = 1_000_000;

/// The value of a register that holds nothing.
const UNSET: usize = usize::MAX;

/// A set of characters.
#[derive(Debug)]
struct CharSet {
    /// True for each ASCII character in the set.
    ascii: [bool; 128],
    /// Sorted.
    ranges: Vec<(char, char)>,
}

impl CharSet {
    fn new(ranges: Vec<(char, char)>) -> Self {
        let ascii = std::array::from_fn(|code| contains(&ranges, char::from(code as u8)));
        Self { ascii, ranges }
    }

    fn has(&self, c: char) -> bool {
        let known = self.ascii.get(c as usize).copied();
        known.unwrap_or_else(|| contains(&self.ranges, c))
    }
}

/// A test of one character.
#[derive(Debug, Clone, Copy)]
enum One {
    /// It is in this set.
    Set(usize),
    Char(char),
    /// It is any character but a newline, or any at all.
    Any {
        newline: bool,
    },
}

#[derive(Debug, Clone, Copy)]
enum Instruction {
    /// Matches one character.
    One(One),
    /// Matches a repetition of one character, which needs only one step on the trail.
    Many {
        one: One,
        min: usize,
        max: usize,
        greed: Greed,
    },
    /// Matches the start of the text, or of a line.
    Start {
        lines: bool,
    },
    /// Matches the end of the text or the place before its last newline, or the end of a line.
    End {
        lines: bool,
    },
    /// Matches the end of the text.
    TextEnd,
    /// Matches a boundary of a word, or with `negated` any other place.
    Boundary {
        word: usize,
        negated: bool,
    },
    /// Continues at the next instruction, and at this one if that fails.
    TryElse(usize),
    Jump(usize),
    /// Saves the position in a register.
    Save(usize),
    /// Matches the text that a group captured.
    BackReference {
        group: usize,
        case: Case,
    },
    /// Continues at `no` unless the group has captured.
    Test {
        group: usize,
        no: usize,
    },
    /// Begins a repetition. Uses two registers from `count` on.
    Reset {
        count: usize,
    },
    /// Begins another round of a repetition, or leaves it.
    Round(usize),
    /// Begins one more round of a repetition.
    Enter(usize),
    /// Saves the length of the trail in a register.
    Mark(usize),
    /// Forgets the alternatives that were remembered since that length.
    Cut(usize),
    /// Looks ahead, or `behind` characters back. Uses two registers from `mark` on.
    Look {
        mark: usize,
        behind: Option<u64>,
        negated: bool,
        end: usize,
    },
    /// Ends a look-around whose body has matched.
    Found {
        mark: usize,
        negated: bool,
    },
    Match,
}

/// The treatment of upper and lower case in a back-reference.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Case {
    Counts,
    Ascii,
    Unicode,
}

/// A repetition.
#[derive(Debug, Clone, Copy)]
struct Repetition {
    min: usize,
    max: usize,
    lazy: bool,
    /// Register with the number of rounds so far. The next register holds the position at which the last optional
    /// round began.
    count: usize,
    /// First instruction of the body; `exit` is the one behind its end.
    body: usize,
    exit: usize,
}

/// A compiled pattern.
#[derive(Debug)]
pub(super) struct Program {
    code: Vec<Instruction>,
    sets: Vec<CharSet>,
    repetitions: Vec<Repetition>,
    register_count: usize,
}

/// The memory of one match, reused by the next one.
#[derive(Debug, Default)]
pub(super) struct Memory {
    registers: Vec<usize>,
    trail: Vec<Step>,
}

/// A step back on the trail.
#[derive(Debug, Clone, Copy)]
enum Step {
    /// Tries another alternative.
    Way { at: usize, position: usize },
    /// Gives back a character of the greedy [`Instruction::Many`] at `at`, which must keep those before `floor`.
    Fewer {
        at: usize,
        position: usize,
        floor: usize,
    },
    /// Takes another character for the lazy [`Instruction::Many`] at `at`, which may take `left` more.
    More {
        at: usize,
        position: usize,
        left: usize,
    },
    /// Restores the value that a register held.
    Was { register: usize, value: usize },
}

impl Program {
    /// Compiles a pattern. `referenced` is true for each group to which something refers; captures of other
    /// groups are not saved.
    ///
    /// # Errors
    /// [`PatternError::TooExpensive`] if the program gets too large.
    pub(super) fn new(body: &Alternatives, referenced: &[bool]) -> Result<Self, PatternError> {
        Compiler::new(referenced).compile(body)
    }

    /// Returns true if the pattern matches at the start of `text`.
    ///
    /// # Errors
    /// [`PatternError::TooExpensive`] if `steps` or the memory run out.
    pub(super) fn matches(
        &self,
        text: &str,
        memory: &mut Memory,
        steps: &mut Steps,
    ) -> Result<bool, PatternError> {
        memory.registers.clear();
        memory.registers.resize(self.register_count, UNSET);
        memory.trail.clear();
        let mut run = Run {
            program: self,
            text,
            at: 0,
            position: 0,
            memory,
        };
        loop {
            steps.take(INSTRUCTION_COST)?;
            let goes_on = match run.step(steps)? {
                Progress::Next => {
                    run.at += 1;
                    true
                }
                Progress::To(at) => {
                    run.at = at;
                    true
                }
                Progress::Fails => run.go_back(steps)?,
                Progress::Matches => return Ok(true),
            };
            if !goes_on {
                return Ok(false);
            }
        }
    }
}

enum Progress {
    Next,
    To(usize),
    Fails,
    Matches,
}

struct Run<'a> {
    program: &'a Program,
    text: &'a str,
    /// Index of the next instruction.
    at: usize,
    /// Byte offset in the text, at the beginning of a character or at the end.
    position: usize,
    memory: &'a mut Memory,
}

impl Run<'_> {
    fn next_char(&self) -> Option<char> {
        self.text[self.position..].chars().next()
    }

    fn previous_char(&self) -> Option<char> {
        self.text[..self.position].chars().next_back()
    }

    fn remember(&mut self, step: Step) -> Result<(), PatternError> {
        if self.memory.trail.len() >= MEMORY_COUNT_MAX {
            return Err(PatternError::TooExpensive(format!(
                "matching takes more than {MEMORY_COUNT_MAX} ways to go back"
            )));
        }
        self.memory.trail.push(step);
        Ok(())
    }

    fn set(&mut self, register: usize, value: usize) -> Result<(), PatternError> {
        let old = self.memory.registers[register];
        self.remember(Step::Was {
            register,
            value: old,
        })?;
        self.memory.registers[register] = value;
        Ok(())
    }

    /// Goes back to the last alternative that is left. Returns false if there is none.
    fn go_back(&mut self, steps: &mut Steps) -> Result<bool, PatternError> {
        while let Some(step) = self.memory.trail.pop() {
            match step {
                Step::Way { at, position } => {
                    (self.at, self.position) = (at, position);
                    return Ok(true);
                }
                Step::Fewer {
                    at,
                    position,
                    floor,
                } => {
                    if self.give_back(at, position, floor, steps)? {
                        return Ok(true);
                    }
                }
                Step::More { at, position, left } => {
                    if self.take_more(at, position, left)? {
                        return Ok(true);
                    }
                }
                Step::Was { register, value } => self.memory.registers[register] = value,
            }
            steps.take(1)?;
        }
        Ok(false)
    }

    /// Takes the next character if it passes the test.
    fn eat(&mut self, one: One) -> bool {
        let next = self.next_char().filter(|&c| match one {
            One::Set(set) => self.program.sets[set].has(c),
            One::Char(wanted) => c == wanted,
            One::Any { newline } => newline || c != '\n',
        });
        self.position += next.map_or(0, char::len_utf8);
        next.is_some()
    }

    /// Takes up to `count_max` characters that pass the test, and returns their number.
    fn eat_upto(
        &mut self,
        one: One,
        count_max: usize,
        steps: &mut Steps,
    ) -> Result<usize, PatternError> {
        let mut count = 0;
        while count < count_max && self.eat(one) {
            count += 1;
        }
        steps.take(count as u64).map(|()| count)
    }

    /// Returns the character that the instruction at `at` matches, if it matches only one.
    fn literal_at(&self, at: usize) -> Option<char> {
        match self.program.code[at] {
            Instruction::One(One::Char(c)) => Some(c),
            _ => None,
        }
    }

    fn many(
        &mut self,
        one: One,
        (min, max): (usize, usize),
        greed: Greed,
        steps: &mut Steps,
    ) -> Result<bool, PatternError> {
        if self.eat_upto(one, min, steps)? < min {
            return Ok(false);
        }
        let (at, floor, left) = (self.at, self.position, max - min);
        match one {
            _ if greed == Greed::Lazy => {
                let position = floor;
                return self
                    .remember(Step::More { at, position, left })
                    .map(|()| true);
            }
            One::Any { newline } if left >= self.text.len() => {
                let rest = &self.text[floor..];
                let len = if newline { None } else { rest.find('\n') }.unwrap_or(rest.len());
                steps.take((len / SEARCHED_PER_STEP) as u64)?;
                self.position += len;
            }
            _ => drop(self.eat_upto(one, left, steps)?),
        }
        if greed == Greed::Greedy && self.position > floor {
            let position = self.position;
            self.remember(Step::Fewer {
                at,
                position,
                floor,
            })?;
        }
        Ok(true)
    }

    /// Carries out [`Step::Fewer`]. Returns false if the rest of the pattern can begin at none of those characters.
    fn give_back(
        &mut self,
        at: usize,
        position: usize,
        floor: usize,
        steps: &mut Steps,
    ) -> Result<bool, PatternError> {
        let taken = &self.text[floor..position];
        let len = match self.literal_at(at + 1) {
            Some(c) => taken.rfind(c),
            None => taken.char_indices().next_back().map(|(len, _)| len),
        };
        steps.take(((taken.len() - len.unwrap_or(0)) / SEARCHED_PER_STEP) as u64)?;
        if let Some(len) = len {
            let position = floor + len;
            self.remember(Step::Fewer {
                at,
                position,
                floor,
            })?;
            (self.at, self.position) = (at + 1, position);
        }
        Ok(len.is_some())
    }

    /// Carries out [`Step::More`]. Returns false if there is no such character.
    fn take_more(&mut self, at: usize, position: usize, left: usize) -> Result<bool, PatternError> {
        (self.at, self.position) = (at + 1, position);
        let takes = left > 0
            && matches!(self.program.code[at], Instruction::Many { one, .. } if self.eat(one));
        if takes {
            let (position, left) = (self.position, left - 1);
            self.remember(Step::More { at, position, left })?;
        }
        Ok(takes)
    }

    fn step(&mut self, steps: &mut Steps) -> Result<Progress, PatternError> {
        let program = self.program;
        let holds = |holds| {
            if holds {
                Progress::Next
            } else {
                Progress::Fails
            }
        };
        Ok(match program.code[self.at] {
            Instruction::One(one) => holds(self.eat(one)),
            Instruction::Many {
                one,
                min,
                max,
                greed,
            } => holds(self.many(one, (min, max), greed, steps)?),
            Instruction::Start { lines } => {
                holds(self.position == 0 || lines && self.previous_char() == Some('\n'))
            }
            Instruction::End { lines } => {
                let rest = &self.text[self.position..];
                holds(rest.is_empty() || rest == "\n" || lines && rest.starts_with('\n'))
            }
            Instruction::TextEnd => holds(self.position == self.text.len()),
            Instruction::Boundary { word, negated } => {
                let word = &program.sets[word];
                let is_word = |c: Option<char>| c.is_some_and(|c| word.has(c));
                let is_boundary = is_word(self.previous_char()) != is_word(self.next_char());
                // In Python before 3.14, `\B` does not match in an empty text.
                holds(is_boundary != negated && !(negated && self.text.is_empty()))
            }
            Instruction::TryElse(mut at) => {
                // Branches that begin with another character are passed at once.
                while self
                    .literal_at(self.at + 1)
                    .is_some_and(|c| self.next_char() != Some(c))
                {
                    steps.take(1)?;
                    match program.code[at] {
                        Instruction::TryElse(next) => (self.at, at) = (at, next),
                        _ => return Ok(Progress::To(at)),
                    }
                }
                let position = self.position;
                self.remember(Step::Way { at, position })?;
                Progress::Next
            }
            Instruction::Jump(at) => Progress::To(at),
            Instruction::Save(register) => {
                self.set(register, self.position)?;
                Progress::Next
            }
            Instruction::BackReference { group, case } => match self.captured(group) {
                Some(captured) => self.repeat(captured, case, steps)?,
                None => Progress::Fails,
            },
            Instruction::Test { group, no } => match self.captured(group) {
                Some(_) => Progress::Next,
                None => Progress::To(no),
            },
            Instruction::Reset { count } => {
                self.set(count, 0)?;
                self.set(count + 1, UNSET)?;
                Progress::Next
            }
            Instruction::Round(repetition) => self.round(repetition)?,
            Instruction::Enter(repetition) => self.enter(repetition)?,
            Instruction::Mark(register) => {
                // The earlier value of the register is below the mark.
                let mark = self.memory.trail.len() + 1;
                self.set(register, mark)?;
                Progress::Next
            }
            Instruction::Cut(register) => {
                self.cut(self.memory.registers[register], steps)?;
                Progress::Next
            }
            Instruction::Look {
                mark,
                behind,
                negated,
                end,
            } => self.look(mark, behind, negated, end, steps)?,
            Instruction::Found { mark, negated } => {
                let from = self.memory.registers[mark];
                if negated {
                    // Everything since the mark is undone, including the alternative that would have been
                    // success.
                    while self.memory.trail.len() > from {
                        steps.take(1)?;
                        if let Some(Step::Was { register, value }) = self.memory.trail.pop() {
                            self.memory.registers[register] = value;
                        }
                    }
                    return Ok(Progress::Fails);
                }
                self.position = self.memory.registers[mark + 1];
                self.cut(from, steps)?;
                Progress::Next
            }
            Instruction::Match => Progress::Matches,
        })
    }

    /// Forgets the alternatives that were remembered since the trail had `from` steps, but keeps the earlier
    /// values of registers.
    fn cut(&mut self, from: usize, steps: &mut Steps) -> Result<(), PatternError> {
        let trail = &mut self.memory.trail;
        steps.take(trail.len().saturating_sub(from) as u64)?;
        let mut kept = from;
        for index in from..trail.len() {
            if matches!(trail[index], Step::Was { .. }) {
                trail[kept] = trail[index];
                kept += 1;
            }
        }
        trail.truncate(kept);
        Ok(())
    }

    fn captured(&self, group: usize) -> Option<(usize, usize)> {
        let [start, end] = [0, 1].map(|side| self.memory.registers[2 * group + side]);
        (start != UNSET && end != UNSET && start <= end).then_some((start, end))
    }

    fn repeat(
        &mut self,
        (start, end): (usize, usize),
        case: Case,
        steps: &mut Steps,
    ) -> Result<Progress, PatternError> {
        let captured = &self.text[start..end];
        steps.take(captured.len() as u64)?;
        let rest = &self.text[self.position..];
        let len = match case {
            Case::Counts => rest.starts_with(captured).then_some(captured.len()),
            Case::Ascii => same_len(captured, rest, |c| c.to_ascii_lowercase()),
            Case::Unicode => same_len(captured, rest, |c| CaseMapper::new().simple_lowercase(c)),
        };
        Ok(match len {
            Some(len) => {
                self.position += len;
                Progress::Next
            }
            None => Progress::Fails,
        })
    }

    fn round(&mut self, number: usize) -> Result<Progress, PatternError> {
        let repetition = self.program.repetitions[number];
        let count = self.memory.registers[repetition.count];
        // As in CPython, an optional round that took no character is the last, but all required ones are made.
        let stands = self.memory.registers[repetition.count + 1] == self.position;
        if count < repetition.min {
            return self.enter(number);
        }
        if count >= repetition.max || stands {
            return Ok(Progress::To(repetition.exit));
        }
        let position = self.position;
        if repetition.lazy {
            // `Enter` follows `Round`.
            let at = self.at + 1;
            self.remember(Step::Way { at, position })?;
            return Ok(Progress::To(repetition.exit));
        }
        let at = repetition.exit;
        self.remember(Step::Way { at, position })?;
        self.enter(number)
    }

    fn enter(&mut self, number: usize) -> Result<Progress, PatternError> {
        let Repetition {
            count, body, min, ..
        } = self.program.repetitions[number];
        if self.memory.registers[count] >= min {
            self.set(count + 1, self.position)?;
        }
        self.set(count, self.memory.registers[count] + 1)?;
        Ok(Progress::To(body))
    }

    fn look(
        &mut self,
        mark: usize,
        behind: Option<u64>,
        negated: bool,
        end: usize,
        steps: &mut Steps,
    ) -> Result<Progress, PatternError> {
        let position = self.position;
        let mut from = position;
        for _ in 0..behind.unwrap_or(0) {
            steps.take(1)?;
            let Some(c) = self.text[..from].chars().next_back() else {
                return Ok(if negated {
                    Progress::To(end)
                } else {
                    Progress::Fails
                });
            };
            from -= c.len_utf8();
        }
        self.set(mark + 1, position)?;
        let len = self.memory.trail.len() + 1;
        self.set(mark, len)?;
        if negated {
            self.remember(Step::Way { at: end, position })?;
        }
        self.position = from;
        Ok(Progress::Next)
    }
}

/// Returns the bytes of `rest` that equal `captured` once both went through `fold`; `None` if they differ.
fn same_len(captured: &str, rest: &str, fold: impl Fn(char) -> char) -> Option<usize> {
    let mut found = rest.chars();
    for c in captured.chars() {
        if fold(found.next()?) != fold(c) {
            return None;
        }
    }
    Some(rest.len() - found.as_str().len())
}

fn contains(set: &[(char, char)], c: char) -> bool {
    set.binary_search_by(|&(low, high)| {
        if high < c {
            std::cmp::Ordering::Less
        } else if low > c {
            std::cmp::Ordering::Greater
        } else {
            std::cmp::Ordering::Equal
        }
    })
    .is_ok()
}
