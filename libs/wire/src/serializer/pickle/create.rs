//! Objects that a pickle makes by naming a class or function and giving it arguments.
//!
//! Each form below is one that a pickler writes. Any other is refused, also where Python could make something
//! of it.

use super::global::{Class, Global};
use super::graph::{Item, Node, too_many_copies};
use super::reader::{Reader, too_many};
use super::unpickling_error;
use crate::serializer::classes;
use crate::{Exception, Value};

impl<'a> Reader<'a> {
    /// Makes the object that `callable` stands for with these arguments. `is_new` is true if the pickle wants a
    /// new object without its content (`NEWOBJ`), which picklers write for classes of Python code only.
    ///
    /// # Errors
    /// `SerializeError` with the name of the class or function if it is no data with these arguments.
    pub(super) fn create(
        &mut self,
        callable: Item<'a>,
        args: Item<'a>,
        is_new: bool,
    ) -> Result<Item<'a>, Exception> {
        let Item::Global(global) = callable else {
            return Err(unpickling_error(
                "pickle calls an object that is not a class",
            ));
        };
        let args = self.copied_items(args)?;
        let created = match (global, args) {
            (Global::Class(class), Some(args)) => Some(self.object(class, args)),
            (_, Some(args)) if !is_new => self.builtin(global, &args)?,
            _ => None,
        };
        created.ok_or_else(|| classes::unsupported(global.name()))
    }

    /// Gives an object its state. Objects of built-in types have none.
    ///
    /// # Errors
    /// `UnpicklingError` for anything but an object of a [`Class`].
    pub(super) fn build(&mut self, object: Item<'a>, state: Item<'a>) -> Result<(), Exception> {
        let node = match object {
            Item::Node(position) => self.nodes.get_mut(position),
            _ => None,
        };
        match node {
            Some(Node::Object { state: place, .. }) => {
                *place = Some(state);
                Ok(())
            }
            node => {
                let name = node.map_or("object", |node| node.type_name());
                Err(unpickling_error(&format!(
                    "pickle gives a state to an object of type '{name}'"
                )))
            }
        }
    }

    fn object(&mut self, class: Class, args: Vec<Item<'a>>) -> Item<'a> {
        let state = None;
        self.node(Node::Object { class, args, state })
    }

    /// Makes an object of a built-in type, or a class from its name. Returns `None` for arguments that no
    /// pickler writes.
    fn builtin(
        &mut self,
        global: Global,
        args: &[Item<'a>],
    ) -> Result<Option<Item<'a>>, Exception> {
        use Global as G;
        Ok(match (global, args) {
            (
                G::Reconstructor,
                [
                    Item::Global(G::Class(class)),
                    Item::Global(G::Object),
                    Item::None,
                ],
            ) => Some(self.object(*class, Vec::new())),
            (G::LoadType, [name]) => match self.text_of(name) {
                Some(name) => Some(Item::Global(G::load_type(self.family, name)?)),
                None => None,
            },
            (G::Bytes | G::ByteArray, []) => Some(Item::Bytes(&[])),
            (G::ByteArray, [bytes]) => self.is_bytes(bytes).then_some(*bytes),
            (G::Encode | G::ByteArray, [text, encoding]) => self.latin1(text, encoding)?,
            (G::Complex, [Item::Float(real), Item::Float(imaginary)]) => {
                Some(self.leaf(Value::Complex(*real, *imaginary)))
            }
            (G::Set, []) => Some(self.node(Node::Set(Vec::new()))),
            (G::Set, [items]) => {
                let items = self.copied_items(*items)?;
                items.map(|items| self.node(Node::Set(items)))
            }
            (G::FrozenSet, []) => Some(self.node(Node::FrozenSet(Vec::new()))),
            (G::FrozenSet, [items]) => {
                let items = self.copied_items(*items)?;
                items.map(|items| self.node(Node::FrozenSet(items)))
            }
            (G::OrderedDict, []) => Some(self.node(Node::Dict(Vec::new()))),
            (G::OrderedDict, [pairs]) => self.ordered_dict(*pairs)?,
            _ => None,
        })
    }

    /// Copies the items of a tuple or list. Returns `None` for another object.
    fn copied_items(&mut self, item: Item<'a>) -> Result<Option<Vec<Item<'a>>>, Exception> {
        let node = match item {
            Item::Node(position) => self.nodes.get(position),
            _ => None,
        };
        let Some(Node::Tuple(items) | Node::List(items)) = node else {
            return Ok(None);
        };
        if items.len() > self.items_left {
            return Err(too_many());
        }
        let items = items.clone();
        self.items_left -= items.len();
        Ok(Some(items))
    }

    /// Makes the dict of a list of keys and values, each pair a list or tuple.
    fn ordered_dict(&mut self, pairs: Item<'a>) -> Result<Option<Item<'a>>, Exception> {
        let Some(pairs) = self.copied_items(pairs)? else {
            return Ok(None);
        };
        let mut dict = Vec::with_capacity(pairs.len());
        for pair in pairs {
            match self.copied_items(pair)?.as_deref() {
                Some(&[key, value]) => dict.push((key, value)),
                _ => return Ok(None),
            }
        }
        Ok(Some(self.node(Node::Dict(dict))))
    }

    /// Makes the bytes that are the characters of a text.
    fn latin1(
        &mut self,
        text: &Item<'a>,
        encoding: &Item<'a>,
    ) -> Result<Option<Item<'a>>, Exception> {
        let (Some(text), Some("latin1" | "latin-1")) = (self.text_of(text), self.text_of(encoding))
        else {
            return Ok(None);
        };
        let left = self.converted_len_left.checked_sub(text.len());
        let left = left.ok_or_else(too_many_copies)?;
        let bytes: Result<Vec<u8>, _> = text.chars().map(|c| u8::try_from(u32::from(c))).collect();
        self.converted_len_left = left;
        Ok(bytes.ok().map(|bytes| self.leaf(Value::Bytes(bytes))))
    }

    fn text_of<'s>(&'s self, item: &Item<'s>) -> Option<&'s str> {
        match item {
            Item::Text(text) => Some(text),
            Item::Node(position) => match self.nodes.get(*position) {
                Some(Node::Leaf(value)) => value.as_str(),
                _ => None,
            },
            _ => None,
        }
    }

    fn is_bytes(&self, item: &Item<'a>) -> bool {
        match item {
            Item::Bytes(_) => true,
            Item::Node(position) => {
                matches!(self.nodes.get(*position), Some(Node::Leaf(Value::Bytes(_))))
            }
            _ => false,
        }
    }
}
