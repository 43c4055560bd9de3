//! Turns a parsed pattern into the instructions of the backtracking engine.

use std::collections::HashMap;

use super::super::PatternError;
use super::super::ast::{Alternatives, Anchor, ClassItem, Flags, Greed, Node};
use super::super::emit::{WORD, class_text, is_one_character};
use super::{Case, CharSet, Instruction, One, Program, Repetition};

/// Maximum number of instructions of a compiled pattern. A pattern of 10,000 characters has a few for each.
const PROGRAM_COUNT_MAX: usize = 200_000;

/// A part that is still to be compiled. A list of these replaces the call stack, which a deep pattern must not
/// exhaust.
enum Task<'a> {
    Node(&'a Node),
    Emit(Instruction),
    /// Emits a jump to the later position of `place`.
    Leave {
        place: usize,
    },
    /// Begins a branch. Emits `TryElse` unless it is the last one.
    Branch {
        last: bool,
        next: usize,
    },
    /// Ends the round of a repetition.
    EndRound {
        number: usize,
    },
    /// Directs the instructions that lead to `place` here.
    Join {
        place: usize,
    },
}

pub(super) struct Compiler<'a> {
    referenced: &'a [bool],
    code: Vec<Instruction>,
    sets: Vec<CharSet>,
    repetitions: Vec<Repetition>,
    register_count: usize,
    todo: Vec<Task<'a>>,
    /// For each place, the instructions that lead there.
    leaving: Vec<Vec<usize>>,
    /// Known sets, by the text of their class.
    known: HashMap<String, usize>,
}

impl<'a> Compiler<'a> {
    pub(super) fn new(referenced: &'a [bool]) -> Self {
        Self {
            referenced,
            code: Vec::new(),
            sets: Vec::new(),
            repetitions: Vec::new(),
            register_count: 2 * referenced.len(),
            todo: Vec::new(),
            leaving: Vec::new(),
            known: HashMap::new(),
        }
    }

    pub(super) fn compile(mut self, body: &'a Alternatives) -> Result<Program, PatternError> {
        self.todo.push(Task::Emit(Instruction::Match));
        self.alternatives(body);
        while let Some(task) = self.todo.pop() {
            if self.code.len() > PROGRAM_COUNT_MAX {
                let text = format!("pattern has more than {PROGRAM_COUNT_MAX} parts");
                return Err(PatternError::TooExpensive(text));
            }
            match task {
                Task::Node(node) => self.node(node)?,
                Task::Emit(instruction) => self.code.push(instruction),
                Task::Leave { place } => {
                    self.leaving[place].push(self.code.len());
                    self.code.push(Instruction::Jump(0));
                }
                Task::Branch { last, next } => {
                    self.arrive(next);
                    if !last {
                        self.leaving[next + 1].push(self.code.len());
                        self.code.push(Instruction::TryElse(0));
                    }
                }
                Task::Join { place } => self.arrive(place),
                Task::EndRound { number } => {
                    let round = self.repetitions[number].body - 2;
                    self.code.push(Instruction::Jump(round));
                    self.repetitions[number].exit = self.code.len();
                }
            }
        }
        Ok(Program {
            code: self.code,
            sets: self.sets,
            repetitions: self.repetitions,
            register_count: self.register_count,
        })
    }

    fn place(&mut self) -> usize {
        self.leaving.push(Vec::new());
        self.leaving.len() - 1
    }

    /// Directs the instructions that lead to `place` here.
    fn arrive(&mut self, place: usize) {
        let here = self.code.len();
        for at in std::mem::take(&mut self.leaving[place]) {
            match &mut self.code[at] {
                Instruction::Jump(to) | Instruction::TryElse(to) => *to = here,
                Instruction::Test { no, .. } => *no = here,
                Instruction::Look { end, .. } => *end = here,
                _ => {}
            }
        }
    }

    fn registers(&mut self, count: usize) -> usize {
        self.register_count += count;
        self.register_count - count
    }

    fn sequence(&mut self, sequence: &'a [Node]) {
        self.todo.extend(sequence.iter().rev().map(Task::Node));
    }

    fn alternatives(&mut self, alternatives: &'a Alternatives) {
        let count = alternatives.sequences.len();
        let end = self.place();
        // The beginnings of the branches are consecutive places.
        let first = self.leaving.len();
        (0..count).for_each(|_| {
            self.place();
        });
        self.todo.push(Task::Join { place: end });
        for (index, sequence) in alternatives.sequences.iter().enumerate().rev() {
            let last = index + 1 == count;
            if !last {
                self.todo.push(Task::Leave { place: end });
            }
            self.sequence(sequence);
            let next = first + index;
            self.todo.push(Task::Branch { last, next });
        }
    }

    fn node(&mut self, node: &'a Node) -> Result<(), PatternError> {
        match node {
            Node::Literal(..) | Node::Any(_) | Node::Class { .. } => {
                let one = self.one(node)?;
                self.code.push(Instruction::One(one));
            }
            Node::Anchor(anchor, flags) => self.anchor(*anchor, *flags)?,
            Node::Group(Some(number), body) if self.is_referenced(*number) => {
                self.code.push(Instruction::Save(2 * number));
                self.todo
                    .push(Task::Emit(Instruction::Save(2 * number + 1)));
                self.alternatives(body);
            }
            Node::Group(_, body) => self.alternatives(body),
            Node::BackReference(group, flags) => {
                let case = match (flags.ignore_case, flags.ascii) {
                    (false, _) => Case::Counts,
                    (true, true) => Case::Ascii,
                    (true, false) => Case::Unicode,
                };
                let group = *group;
                self.code.push(Instruction::BackReference { group, case });
            }
            Node::Conditional { group, yes, no, .. } => self.conditional(*group, yes, no),
            Node::Look {
                behind,
                negated,
                body,
            } => {
                let behind = behind.then_some(body.width.0);
                self.look(behind, *negated, body);
            }
            Node::Atomic(body) => {
                self.atomic();
                self.alternatives(body);
            }
            Node::Repeat {
                min,
                max,
                greed,
                body,
            } if is_one_character(body) => {
                let (one, min, greed) = (self.one(body)?, *min as usize, *greed);
                let max = max.map_or(usize::MAX, |max| max as usize);
                self.code.push(Instruction::Many {
                    one,
                    min,
                    max,
                    greed,
                });
            }
            Node::Repeat {
                min,
                max,
                greed,
                body,
            } => self.repeat(*min, *max, *greed, body),
        }
        Ok(())
    }

    fn is_referenced(&self, group: usize) -> bool {
        self.referenced.get(group).is_some_and(|is| *is)
    }

    /// Compiles a node for which [`is_one_character`] is true.
    fn one(&mut self, node: &Node) -> Result<One, PatternError> {
        Ok(match node {
            Node::Literal(c, flags) => match char::from_u32(*c) {
                Some(c) if !flags.ignore_case => One::Char(c),
                // A lone surrogate becomes an empty set.
                _ => One::Set(self.set(false, &[ClassItem::Range(*c, *c)], *flags)?),
            },
            Node::Class {
                negated,
                items,
                flags,
            } => One::Set(self.set(*negated, items, *flags)?),
            _ => One::Any {
                newline: matches!(node, Node::Any(flags) if flags.dot_all),
            },
        })
    }

    fn set(
        &mut self,
        negated: bool,
        items: &[ClassItem],
        flags: Flags,
    ) -> Result<usize, PatternError> {
        let text = class_text(negated, items, flags);
        if let Some(&set) = self.known.get(&text) {
            return Ok(set);
        }
        self.sets.push(CharSet::new(ranges_of(&text)?));
        let set = self.sets.len() - 1;
        self.known.insert(text, set);
        Ok(set)
    }

    fn anchor(&mut self, anchor: Anchor, flags: Flags) -> Result<(), PatternError> {
        let lines = flags.multi_line;
        let instruction = match anchor {
            Anchor::LineStart => Instruction::Start { lines },
            Anchor::TextStart => Instruction::Start { lines: false },
            Anchor::LineEnd => Instruction::End { lines },
            Anchor::TextEnd => Instruction::TextEnd,
            Anchor::WordBoundary | Anchor::NotWordBoundary => {
                let negated = anchor == Anchor::NotWordBoundary;
                let flags = Flags {
                    ascii: flags.ascii,
                    ..Flags::default()
                };
                let word = self.set(false, &[WORD], flags)?;
                Instruction::Boundary { word, negated }
            }
        };
        self.code.push(instruction);
        Ok(())
    }

    fn conditional(&mut self, group: usize, yes: &'a [Node], no: &'a [Node]) {
        let (otherwise, end) = (self.place(), self.place());
        self.leaving[otherwise].push(self.code.len());
        self.code.push(Instruction::Test { group, no: 0 });
        self.todo.push(Task::Join { place: end });
        self.sequence(no);
        self.todo.push(Task::Join { place: otherwise });
        self.todo.push(Task::Leave { place: end });
        self.sequence(yes);
    }

    fn look(&mut self, behind: Option<u64>, negated: bool, body: &'a Alternatives) {
        let mark = self.registers(2);
        let end = self.place();
        self.leaving[end].push(self.code.len());
        self.code.push(Instruction::Look {
            mark,
            behind,
            negated,
            end: 0,
        });
        self.todo.push(Task::Join { place: end });
        self.todo
            .push(Task::Emit(Instruction::Found { mark, negated }));
        self.alternatives(body);
    }

    /// Makes the part that is compiled next atomic: the engine does not go back into it.
    fn atomic(&mut self) {
        let register = self.registers(1);
        self.code.push(Instruction::Mark(register));
        self.todo.push(Task::Emit(Instruction::Cut(register)));
    }

    fn repeat(&mut self, min: u32, max: Option<u32>, greed: Greed, body: &'a Node) {
        // CPython's possessive repetition also never goes back into one of its rounds.
        let possessive = greed == Greed::Possessive;
        if possessive {
            self.atomic();
        }
        let count = self.registers(2);
        self.code.push(Instruction::Reset { count });
        let number = self.repetitions.len();
        self.code.push(Instruction::Round(number));
        self.code.push(Instruction::Enter(number));
        self.repetitions.push(Repetition {
            min: min as usize,
            max: max.map_or(usize::MAX, |max| max as usize),
            lazy: greed == Greed::Lazy,
            count,
            body: self.code.len(),
            exit: 0,
        });
        self.todo.push(Task::EndRound { number });
        if possessive {
            self.atomic();
        }
        self.todo.push(Task::Node(body));
    }
}

/// Returns the characters of a class that [`class_text`] wrote.
fn ranges_of(text: &str) -> Result<Vec<(char, char)>, PatternError> {
    use regex_syntax::hir::{Class, HirKind};
    let hir = regex_syntax::Parser::new()
        .parse(text)
        .map_err(|error| PatternError::TooExpensive(error.to_string()))?;
    Ok(match hir.kind() {
        HirKind::Class(Class::Unicode(class)) => class
            .ranges()
            .iter()
            .map(|range| (range.start(), range.end()))
            .collect(),
        HirKind::Literal(literal) => std::str::from_utf8(&literal.0)
            .unwrap_or_default()
            .chars()
            .map(|c| (c, c))
            .collect(),
        // The class is empty.
        _ => Vec::new(),
    })
}
