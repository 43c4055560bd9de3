//! The pickle reader: a stack machine that moves data and calls nothing.

use super::global::Global;
use super::graph::{Item, Node};
use super::input::{self, Input};
use super::{PROTOCOL_MAX, opcode as op, unpickling_error};
use crate::serializer::{classes, utf8};
use crate::{Exception, Family, Limits, PyroClass, Value};

/// A pickle that is being read.
pub(super) struct Reader<'a> {
    pub(super) family: Family,
    input: Input<'a>,
    stack: Vec<Item<'a>>,
    /// Lengths of the stack at the open marks, in ascending order and never above its length.
    marks: Vec<usize>,
    memo: Vec<Option<Item<'a>>>,
    pub(super) nodes: Vec<Node<'a>>,
    /// Number of items that may still be put on the stack, or copied from one container to another.
    pub(super) items_left: usize,
    /// Number of bytes that may still be converted between text and bytes.
    pub(super) converted_len_left: usize,
}

impl<'a> Reader<'a> {
    pub(super) fn new(
        family: Family,
        payload: &'a [u8],
        limits: &Limits,
        copied_len_max: usize,
    ) -> Self {
        Self {
            family,
            input: Input::new(payload),
            stack: Vec::new(),
            marks: Vec::new(),
            memo: Vec::new(),
            nodes: Vec::new(),
            items_left: limits.value_count_max,
            converted_len_left: copied_len_max,
        }
    }

    /// Reads up to the end of the pickle. Returns its object, and the nodes that this refers to. Bytes after the
    /// end are ignored.
    ///
    /// # Errors
    /// The exception that Python's unpickler raises for a broken pickle, `MessageTooLargeError` for one that
    /// exceeds the limits, and `SerializeError` for a class or function that is no data.
    pub(super) fn read(mut self) -> Result<(Item<'a>, Vec<Node<'a>>), Exception> {
        loop {
            let opcode = self.input.opcode()?;
            if opcode == op::STOP {
                return Ok((self.pop()?, self.nodes));
            }
            match self.literal(opcode)? {
                Some(item) => self.push(item)?,
                None => self.operate(opcode)?,
            }
        }
    }

    /// Reads the rest of an opcode that only puts an object on the stack. Returns `None` for any other opcode.
    fn literal(&mut self, opcode: u8) -> Result<Option<Item<'a>>, Exception> {
        Ok(Some(match opcode {
            op::NONE => Item::None,
            op::NEWTRUE => Item::Bool(true),
            op::NEWFALSE => Item::Bool(false),
            op::BININT => Item::Int(i32::from_le_bytes(self.input.array()?).into()),
            op::BININT1 => Item::Int(u8::from_le_bytes(self.input.array()?).into()),
            op::BININT2 => Item::Int(u16::from_le_bytes(self.input.array()?).into()),
            op::LONG1 => {
                let number = input::long(self.input.block_u8()?);
                self.leaf(number)
            }
            op::LONG4 => {
                let number = input::long(self.input.block_i32()?);
                self.leaf(number)
            }
            op::INT => match self.input.line()? {
                b"01" => Item::Bool(true),
                b"00" => Item::Bool(false),
                line => self.leaf(input::decimal(line)?),
            },
            op::LONG => {
                let line = self.input.line()?;
                self.leaf(input::decimal(line.trim_suffix(b"L"))?)
            }
            op::BINFLOAT => Item::Float(f64::from_be_bytes(self.input.array()?)),
            op::FLOAT => Item::Float(input::float(self.input.line()?)?),
            op::SHORT_BINUNICODE => {
                let text = self.input.block_u8()?;
                self.text(text)?
            }
            op::BINUNICODE => {
                let text = self.input.block_u32()?;
                self.text(text)?
            }
            op::BINUNICODE8 => {
                let text = self.input.block_u64()?;
                self.text(text)?
            }
            op::UNICODE => {
                let text = input::raw_unicode(self.input.line()?)?;
                self.leaf(text)
            }
            op::SHORT_BINSTRING => python2_str(self.input.block_u8()?),
            op::BINSTRING => python2_str(self.input.block_i32()?),
            op::STRING => {
                let bytes = input::quoted(self.input.line()?)?;
                let text = String::from_utf8(bytes).map(Value::Str);
                self.leaf(text.unwrap_or_else(|error| Value::Bytes(error.into_bytes())))
            }
            op::SHORT_BINBYTES => Item::Bytes(self.input.block_u8()?),
            op::BINBYTES => Item::Bytes(self.input.block_u32()?),
            op::BINBYTES8 | op::BYTEARRAY8 => Item::Bytes(self.input.block_u64()?),
            op::EMPTY_TUPLE => self.node(Node::Tuple(Vec::new())),
            op::EMPTY_LIST => self.node(Node::List(Vec::new())),
            op::EMPTY_DICT => self.node(Node::Dict(Vec::new())),
            op::EMPTY_SET => self.node(Node::Set(Vec::new())),
            _ => return Ok(None),
        }))
    }

    /// Carries out an opcode that works on the stack or the memo.
    fn operate(&mut self, opcode: u8) -> Result<(), Exception> {
        match opcode {
            op::PROTO => {
                let [protocol] = self.input.array()?;
                if protocol > PROTOCOL_MAX {
                    return Err(Exception::value_error(format!(
                        "unsupported pickle protocol: {protocol}"
                    )));
                }
                Ok(())
            }
            op::FRAME => self.input.array::<8>().map(drop),
            op::MARK => {
                self.count_items(1)?;
                self.marks.push(self.stack.len());
                Ok(())
            }
            op::POP if self.marks.last() == Some(&self.stack.len()) => self.pop_mark().map(drop),
            op::POP => self.pop().map(drop),
            op::POP_MARK => {
                let mark = self.pop_mark()?;
                self.stack.truncate(mark);
                Ok(())
            }
            op::DUP => {
                let top = self.top()?;
                self.push(top)
            }
            op::TUPLE1 => self.tuple(1),
            op::TUPLE2 => self.tuple(2),
            op::TUPLE3 => self.tuple(3),
            op::TUPLE => self.collect(|items| Ok(Node::Tuple(items))),
            op::LIST => self.collect(|items| Ok(Node::List(items))),
            op::FROZENSET => self.collect(|items| Ok(Node::FrozenSet(items))),
            op::DICT => self.collect(|items| {
                let mut dict = Vec::with_capacity(items.len() / 2);
                add_pairs(&mut dict, items.into_iter())?;
                Ok(Node::Dict(dict))
            }),
            op::APPEND | op::APPENDS | op::ADDITEMS | op::SETITEM | op::SETITEMS => {
                self.extend(opcode)
            }
            op::PUT | op::BINPUT | op::LONG_BINPUT | op::MEMOIZE => self.put(opcode),
            op::GET | op::BINGET | op::LONG_BINGET => self.get(opcode),
            op::GLOBAL => {
                let global = self.global_lines()?;
                self.push(Item::Global(global))
            }
            op::STACK_GLOBAL => {
                let (name, module) = (self.pop()?, self.pop()?);
                let (Item::Text(name), Item::Text(module)) = (name, module) else {
                    return Err(unpickling_error("STACK_GLOBAL requires str"));
                };
                self.push(Item::Global(Global::find(self.family, module, name)?))
            }
            op::REDUCE | op::NEWOBJ => {
                let (args, callable) = (self.pop()?, self.pop()?);
                let object = self.create(callable, args, opcode == op::NEWOBJ)?;
                self.push(object)
            }
            op::BUILD => {
                let (state, object) = (self.pop()?, self.top()?);
                self.build(object, state)
            }
            _ => Err(self.refusal(opcode)),
        }
    }

    /// Returns the error for an opcode that no plain data needs, or that does not exist.
    fn refusal(&mut self, opcode: u8) -> Exception {
        match opcode {
            op::INST => match self.global_lines() {
                Ok(global) => classes::unsupported(global.name()),
                Err(error) => error,
            },
            op::OBJ | op::NEWOBJ_EX => {
                unpickling_error("pickle creates an object in a way that no plain data needs")
            }
            op::EXT1 | op::EXT2 | op::EXT4 => unpickling_error("unregistered extension code"),
            op::PERSID | op::BINPERSID => unpickling_error(
                "A load persistent id instruction was encountered, but no persistent_load function \
                 was specified.",
            ),
            op::NEXT_BUFFER | op::READONLY_BUFFER => unpickling_error(
                "pickle stream refers to out-of-band data but no *buffers* argument was given",
            ),
            _ => unpickling_error(&format!("invalid load key, '\\x{opcode:02x}'.")),
        }
    }

    fn push(&mut self, item: Item<'a>) -> Result<(), Exception> {
        self.count_items(1)?;
        self.stack.push(item);
        Ok(())
    }

    /// Counts items that are about to take memory.
    pub(super) fn count_items(&mut self, count: usize) -> Result<(), Exception> {
        self.items_left = self.items_left.checked_sub(count).ok_or_else(too_many)?;
        Ok(())
    }

    fn pop(&mut self) -> Result<Item<'a>, Exception> {
        let top = self.top()?;
        self.stack.pop();
        Ok(top)
    }

    /// The object on top of the stack. Objects below a mark cannot be reached.
    fn top(&self) -> Result<Item<'a>, Exception> {
        let bottom = self.marks.last().copied().unwrap_or(0);
        let reachable = self.stack.get(bottom..).unwrap_or_default();
        reachable.last().copied().ok_or_else(underflow)
    }

    /// Removes the last mark and returns its position in the stack.
    fn pop_mark(&mut self) -> Result<usize, Exception> {
        let mark = self.marks.pop();
        mark.ok_or_else(|| unpickling_error("could not find MARK"))
    }

    /// Stores a node and returns a reference to it.
    pub(super) fn node(&mut self, node: Node<'a>) -> Item<'a> {
        self.nodes.push(node);
        Item::Node(self.nodes.len() - 1)
    }

    /// Returns a value without items. A small int needs no node.
    pub(super) fn leaf(&mut self, value: Value) -> Item<'a> {
        match value {
            Value::Int(number) => Item::Int(number),
            value => self.node(Node::Leaf(value)),
        }
    }

    fn text(&mut self, bytes: &'a [u8]) -> Result<Item<'a>, Exception> {
        match std::str::from_utf8(bytes) {
            Ok(text) => Ok(Item::Text(text)),
            Err(_) => Ok(self.leaf(utf8::text_or_surrogates(bytes)?)),
        }
    }

    /// Makes a tuple of the upper `len` objects of the stack.
    fn tuple(&mut self, len: usize) -> Result<(), Exception> {
        let bottom = self.marks.last().copied().unwrap_or(0);
        let start = self.stack.len().checked_sub(len);
        let start = start.filter(|start| *start >= bottom);
        let items = self.stack.split_off(start.ok_or_else(underflow)?);
        let tuple = self.node(Node::Tuple(items));
        self.push(tuple)
    }

    /// Makes a container of everything above the last mark.
    fn collect(
        &mut self,
        container: impl FnOnce(Vec<Item<'a>>) -> Result<Node<'a>, Exception>,
    ) -> Result<(), Exception> {
        let mark = self.pop_mark()?;
        let items = self.stack.split_off(mark);
        let container = self.node(container(items)?);
        self.push(container)
    }

    /// Adds one item, or everything above the last mark, to the container below.
    fn extend(&mut self, opcode: u8) -> Result<(), Exception> {
        let start = match opcode {
            op::APPEND => self.stack.len().checked_sub(1),
            op::SETITEM => self.stack.len().checked_sub(2),
            _ => Some(self.pop_mark()?),
        };
        let bottom = self.marks.last().copied().unwrap_or(0);
        let start = start.filter(|start| *start > bottom);
        let start = start.ok_or_else(underflow)?;
        let container = match self.stack.get(start - 1) {
            Some(Item::Node(position)) => self.nodes.get_mut(*position),
            _ => None,
        };
        let items = self.stack.drain(start..);
        match (opcode, container) {
            (op::APPEND | op::APPENDS, Some(Node::List(list))) => list.extend(items),
            (op::ADDITEMS, Some(Node::Set(set))) => set.extend(items),
            (op::SETITEM | op::SETITEMS, Some(Node::Dict(dict))) => add_pairs(dict, items)?,
            (_, container) => {
                let name = container.map_or("object", |node| node.type_name());
                return Err(unpickling_error(&format!(
                    "pickle adds items to an object of type '{name}'"
                )));
            }
        }
        Ok(())
    }

    /// Stores the top of the stack in the memo.
    fn put(&mut self, opcode: u8) -> Result<(), Exception> {
        let position = match opcode {
            op::PUT => self.input.memo_line()?,
            op::BINPUT => u8::from_le_bytes(self.input.array()?).into(),
            op::LONG_BINPUT => u32::from_le_bytes(self.input.array()?) as usize,
            _ => self.memo.len(),
        };
        let item = Some(self.top()?);
        if let Some(place) = self.memo.get_mut(position) {
            *place = item;
            return Ok(());
        }
        // Picklers number their objects in ascending order, so a position is less than the number of bytes
        // before it. A small pickle cannot make the memo large.
        if position >= self.input.position() {
            return Err(too_many());
        }
        self.count_items(position + 1 - self.memo.len())?;
        self.memo.resize(position, None);
        self.memo.push(item);
        Ok(())
    }

    /// Puts an object from the memo on the stack.
    fn get(&mut self, opcode: u8) -> Result<(), Exception> {
        let position = match opcode {
            op::GET => self.input.memo_line()?,
            op::BINGET => u8::from_le_bytes(self.input.array()?).into(),
            _ => u32::from_le_bytes(self.input.array()?) as usize,
        };
        let item = self.memo.get(position).copied().flatten();
        let missing = || unpickling_error(&format!("Memo value not found at index {position}"));
        self.push(item.ok_or_else(missing)?)
    }

    /// Reads the lines with module and name of a class or function.
    fn global_lines(&mut self) -> Result<Global, Exception> {
        let module = utf8::text(self.input.line()?)?;
        let name = utf8::text(self.input.line()?)?;
        Global::find(self.family, module, name)
    }
}

/// Adds keys and values in turn to a dict.
fn add_pairs<'a>(
    dict: &mut Vec<(Item<'a>, Item<'a>)>,
    mut items: impl Iterator<Item = Item<'a>>,
) -> Result<(), Exception> {
    while let Some(key) = items.next() {
        let value = items.next();
        let odd = || unpickling_error("odd number of items for SETITEMS");
        dict.push((key, value.ok_or_else(odd)?));
    }
    Ok(())
}

/// Returns Python 2's `str` as text, or as bytes if it is no UTF-8. Python 3 itself refuses all but ASCII.
fn python2_str(bytes: &[u8]) -> Item<'_> {
    std::str::from_utf8(bytes).map_or(Item::Bytes(bytes), Item::Text)
}

fn underflow() -> Exception {
    unpickling_error("unpickling stack underflow")
}

pub(super) fn too_many() -> Exception {
    Exception::pyro(
        PyroClass::MessageTooLargeError,
        "message has too many values",
    )
}
