//! The objects of a pickle, which may refer to each other, and the value that they stand for.
//!
//! While a pickle is read, its containers lie in one table and refer to their items by position, so that an
//! object costs the same however often it is referred to, cycles are harmless, and everything is freed without
//! recursion. [`Graph::value`] then makes the value. It repeats a shared object each time, and counts all that
//! it makes against the limits.

use super::global::{Class, Global};
use crate::serializer::classes::{self, CLASS_KEY};
use crate::serializer::collect::{Budget, DictBuilder, SetBuilder};
use crate::value::Object;
use crate::{Dialect, Exception, ExceptionClass, PyroClass, Value};

/// Maximum number of items for which memory is allocated before the first item has been made.
const ITEMS_AHEAD_MAX: usize = 64;

/// An object on the stack, in the memo or in a container. Copying it copies no content.
#[derive(Debug, Clone, Copy)]
pub(super) enum Item<'a> {
    None,
    Bool(bool),
    Int(i64),
    Float(f64),
    Text(&'a str),
    Bytes(&'a [u8]),
    Global(Global),
    /// The node at this position.
    Node(usize),
}

/// An object that other objects may share.
#[derive(Debug)]
pub(super) enum Node<'a> {
    /// A value without items that is not in the payload as it stands.
    Leaf(Value),
    Tuple(Vec<Item<'a>>),
    List(Vec<Item<'a>>),
    Set(Vec<Item<'a>>),
    FrozenSet(Vec<Item<'a>>),
    Dict(Vec<(Item<'a>, Item<'a>)>),
    /// An object, with the arguments of its constructor and the state that it was given afterwards.
    Object {
        class: Class,
        args: Vec<Item<'a>>,
        state: Option<Item<'a>>,
    },
}

impl Node<'_> {
    /// The Python class, for error texts.
    pub(super) fn type_name(&self) -> &str {
        match self {
            Self::Leaf(value) => value.type_name(),
            Self::Tuple(_) => "tuple",
            Self::List(_) => "list",
            Self::Set(_) => "set",
            Self::FrozenSet(_) => "frozenset",
            Self::Dict(_) => "dict",
            Self::Object { class, .. } => class.name(),
        }
    }
}

/// Makes a value of the nodes of one pickle.
pub(super) struct Graph<'n, 'a> {
    dialect: Dialect,
    nodes: &'n [Node<'a>],
    budget: Budget,
    /// Number of bytes of text, bytes and large ints that may still be copied.
    copied_len_left: usize,
}

impl<'n, 'a> Graph<'n, 'a> {
    /// `copied_len_max` limits the bytes of all texts, bytes and large ints in the value.
    pub(super) fn new(
        dialect: Dialect,
        nodes: &'n [Node<'a>],
        budget: Budget,
        copied_len_max: usize,
    ) -> Self {
        Self {
            dialect,
            nodes,
            budget,
            copied_len_left: copied_len_max,
        }
    }

    /// Makes the value of an item, and of everything in it.
    ///
    /// Nested values recurse through this function. An object that contains itself ends at the limit on nesting.
    ///
    /// # Errors
    /// `RecursionError` for nesting that is too deep, `MessageTooLargeError` for too many values, and the error
    /// of an object that its class refuses.
    pub(super) fn value(&mut self, item: Item<'a>) -> Result<Value, Exception> {
        self.budget.value()?;
        match item {
            Item::None => Ok(Value::None),
            Item::Bool(value) => Ok(Value::Bool(value)),
            Item::Int(number) => Ok(Value::Int(number)),
            Item::Float(number) => Ok(Value::Float(number)),
            Item::Text(text) => self.copied(text.len()).map(|()| text.into()),
            Item::Bytes(bytes) => {
                self.copied(bytes.len())?;
                Ok(Value::Bytes(bytes.to_vec()))
            }
            Item::Global(Global::Ellipsis) => Ok(Value::Ellipsis),
            Item::Global(_) => Ok(object("type", Value::None)),
            Item::Node(position) => match self.nodes.get(position) {
                Some(Node::Leaf(value)) => self.leaf(value),
                Some(node) => self.container(node),
                // Only the reader makes positions, and each of a node that exists.
                None => Ok(Value::None),
            },
        }
    }

    fn container(&mut self, node: &'n Node<'a>) -> Result<Value, Exception> {
        if !self.budget.enter() {
            return Err(Exception::builtin(
                "RecursionError",
                "maximum recursion depth exceeded",
            ));
        }
        let value = match node {
            Node::Leaf(value) => self.leaf(value),
            Node::Tuple(items) => self.items(items).map(Value::Tuple),
            Node::List(items) => self.items(items).map(Value::List),
            Node::Set(items) => self.members(items).map(Value::Set),
            Node::FrozenSet(items) => self.members(items).map(Value::FrozenSet),
            Node::Dict(items) => self.dict(items).map(Value::Dict),
            Node::Object { class, args, state } => {
                let args = self.items(args)?;
                let state = state.map(|state| self.value(state)).transpose()?;
                revive(self.dialect, *class, args, state)
            }
        }?;
        self.budget.leave();
        Ok(value)
    }

    fn leaf(&mut self, value: &Value) -> Result<Value, Exception> {
        self.copied(match value {
            Value::Str(text) => text.len(),
            Value::SurrogateStr(points) => points.len(),
            Value::Bytes(bytes) => bytes.len(),
            Value::BigInt(number) => usize::try_from(number.bits() / 8).unwrap_or(usize::MAX),
            _ => 0,
        })?;
        Ok(value.clone())
    }

    fn items(&mut self, items: &[Item<'a>]) -> Result<Vec<Value>, Exception> {
        // A list that contains itself gets here many times before it ends at a limit.
        let mut values = Vec::with_capacity(items.len().min(ITEMS_AHEAD_MAX));
        for item in items {
            values.push(self.value(*item)?);
        }
        Ok(values)
    }

    fn members(&mut self, items: &[Item<'a>]) -> Result<Vec<Value>, Exception> {
        let mut members = SetBuilder::new();
        for item in items {
            members.insert(self.value(*item)?)?;
        }
        members.finish(&mut self.budget)
    }

    fn dict(&mut self, items: &[(Item<'a>, Item<'a>)]) -> Result<Vec<(Value, Value)>, Exception> {
        let mut dict = DictBuilder::new();
        for (key, value) in items {
            let key = self.value(*key)?;
            dict.insert(key, self.value(*value)?)?;
        }
        dict.finish(&mut self.budget)
    }

    /// Counts bytes that are about to be copied.
    fn copied(&mut self, len: usize) -> Result<(), Exception> {
        self.copied_len_left = self
            .copied_len_left
            .checked_sub(len)
            .ok_or_else(too_many_copies)?;
        Ok(())
    }
}

/// Makes an object of a class, by way of the class dict that describes it in the other formats.
fn revive(
    dialect: Dialect,
    class: Class,
    args: Vec<Value>,
    state: Option<Value>,
) -> Result<Value, Exception> {
    let error_class = match class {
        Class::Uri => {
            let class = classes::uri_class(dialect.family).into();
            let state = state.unwrap_or(Value::None);
            let items = vec![(CLASS_KEY.into(), class), ("state".into(), state)];
            return classes::revive(dialect, items);
        }
        Class::ExceptionWrapper => return Ok(exception_wrapper(state)),
        Class::Proxy | Class::Opaque(_) => {
            return Ok(object(class.name(), state.unwrap_or(Value::Tuple(args))));
        }
        Class::PyroError(class) => ExceptionClass::Pyro(class),
        Class::BuiltinError(name) => ExceptionClass::Builtin(name.into()),
        Class::OtherError(name) => ExceptionClass::Other(name.into()),
    };
    let mut items = vec![
        (CLASS_KEY.into(), "Exception".into()),
        ("__exception__".into(), Value::Bool(true)),
        ("args".into(), Value::Tuple(args)),
    ];
    items.extend(state.map(|state| ("attributes".into(), state)));
    let mut value = classes::revive(dialect, items)?;
    if let Value::Exception(exception) = &mut value {
        exception.class = error_class;
    }
    Ok(value)
}

/// Makes the item for a failed call of a batch; its state is a dict with the exception.
fn exception_wrapper(state: Option<Value>) -> Value {
    let state = match state {
        Some(Value::Dict(mut items)) => match items.pop() {
            Some((_, Value::Exception(exception))) if items.is_empty() => {
                return Value::ExceptionWrapper(exception);
            }
            last => {
                items.extend(last);
                Value::Dict(items)
            }
        },
        state => state.unwrap_or(Value::None),
    };
    object(Class::ExceptionWrapper.name(), state)
}

fn object(type_name: &str, state: Value) -> Value {
    Value::Object(Box::new(Object {
        type_name: type_name.to_owned(),
        state,
    }))
}

/// The error for a small payload that references would make large.
pub(super) fn too_many_copies() -> Exception {
    Exception::pyro(
        PyroClass::MessageTooLargeError,
        "message repeats too much of itself",
    )
}
