//! The opcodes of pickle protocols 0 to 5, with CPython's names (`pickletools.opcodes`).
//!
//! Lengths are little-endian and unsigned, except for `BINSTRING` and `LONG4`, whose lengths are signed. A line
//! ends in a newline.

// The end, marks and the stack.
pub(super) const STOP: u8 = b'.';
pub(super) const MARK: u8 = b'(';
pub(super) const POP: u8 = b'0';
pub(super) const POP_MARK: u8 = b'1';
pub(super) const DUP: u8 = b'2';

// The header: one byte with the protocol; eight bytes with the length of what follows. Both change no value.
pub(super) const PROTO: u8 = 0x80;
pub(super) const FRAME: u8 = 0x95;

// Constants and numbers.
pub(super) const NONE: u8 = b'N';
pub(super) const NEWTRUE: u8 = 0x88;
pub(super) const NEWFALSE: u8 = 0x89;
/// A line with a decimal; `01` and `00` are `True` and `False`.
pub(super) const INT: u8 = b'I';
/// A line with a decimal and an optional `L`.
pub(super) const LONG: u8 = b'L';
/// An i32.
pub(super) const BININT: u8 = b'J';
/// A u8.
pub(super) const BININT1: u8 = b'K';
/// A u16.
pub(super) const BININT2: u8 = b'M';
/// A u8 length and that many bytes in two's complement, least significant first.
pub(super) const LONG1: u8 = 0x8a;
/// As `LONG1`, with an i32 length.
pub(super) const LONG4: u8 = 0x8b;
/// A line with Python's `repr` of the float.
pub(super) const FLOAT: u8 = b'F';
/// An f64, big-endian.
pub(super) const BINFLOAT: u8 = b'G';

// Python 2's `str`: a line with its `repr`, or an i32 or u8 length and the bytes.
pub(super) const STRING: u8 = b'S';
pub(super) const BINSTRING: u8 = b'T';
pub(super) const SHORT_BINSTRING: u8 = b'U';

// Text: a line with `\u` and `\U` escapes, or a u32, u8 or u64 length and UTF-8 that may hold lone surrogates.
pub(super) const UNICODE: u8 = b'V';
pub(super) const BINUNICODE: u8 = b'X';
pub(super) const SHORT_BINUNICODE: u8 = 0x8c;
pub(super) const BINUNICODE8: u8 = 0x8d;

// Bytes with a u32, u8 or u64 length, and a `bytearray` with a u64 length.
pub(super) const BINBYTES: u8 = b'B';
pub(super) const SHORT_BINBYTES: u8 = b'C';
pub(super) const BINBYTES8: u8 = 0x8e;
pub(super) const BYTEARRAY8: u8 = 0x96;

// Containers, empty or made of what stands above the last mark.
pub(super) const EMPTY_TUPLE: u8 = b')';
pub(super) const TUPLE: u8 = b't';
pub(super) const TUPLE1: u8 = 0x85;
pub(super) const TUPLE2: u8 = 0x86;
pub(super) const TUPLE3: u8 = 0x87;
pub(super) const EMPTY_LIST: u8 = b']';
pub(super) const LIST: u8 = b'l';
pub(super) const APPEND: u8 = b'a';
pub(super) const APPENDS: u8 = b'e';
pub(super) const EMPTY_DICT: u8 = b'}';
pub(super) const DICT: u8 = b'd';
pub(super) const SETITEM: u8 = b's';
pub(super) const SETITEMS: u8 = b'u';
pub(super) const EMPTY_SET: u8 = 0x8f;
pub(super) const ADDITEMS: u8 = 0x90;
pub(super) const FROZENSET: u8 = 0x91;

// The memo: a line, a u8 or a u32 with the position; `MEMOIZE` takes the next one.
pub(super) const PUT: u8 = b'p';
pub(super) const BINPUT: u8 = b'q';
pub(super) const LONG_BINPUT: u8 = b'r';
pub(super) const MEMOIZE: u8 = 0x94;
pub(super) const GET: u8 = b'g';
pub(super) const BINGET: u8 = b'h';
pub(super) const LONG_BINGET: u8 = b'j';

// Names of classes and functions, as two lines or from the stack, and the objects that are made with them.
pub(super) const GLOBAL: u8 = b'c';
pub(super) const STACK_GLOBAL: u8 = 0x93;
pub(super) const REDUCE: u8 = b'R';
pub(super) const NEWOBJ: u8 = 0x81;
pub(super) const BUILD: u8 = b'b';

// Opcodes that no plain data needs. They are read only to be refused.
pub(super) const NEWOBJ_EX: u8 = 0x92;
pub(super) const INST: u8 = b'i';
pub(super) const OBJ: u8 = b'o';
pub(super) const PERSID: u8 = b'P';
pub(super) const BINPERSID: u8 = b'Q';
pub(super) const EXT1: u8 = 0x82;
pub(super) const EXT2: u8 = 0x83;
pub(super) const EXT4: u8 = 0x84;
pub(super) const NEXT_BUFFER: u8 = 0x97;
pub(super) const READONLY_BUFFER: u8 = 0x98;
