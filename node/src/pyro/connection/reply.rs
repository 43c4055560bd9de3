//! The RESULT of one call: the encoding of values and exceptions, and the replacement for a result
//! that cannot be encoded.

use hearth_wire::frame::EncodeOptions;
use hearth_wire::{
    Dialect, DictItems, EncodeError, Exception, Family, Flags, Frame, MessageType, PyroClass,
    Serializer, Value,
};

use super::measure::Measure;
use crate::pyro::config::FrontConfig;

/// Number of bytes that most replies do not exceed.
const RESERVED_LEN: usize = 256;

/// The annotation that has the id of an item stream.
const STREAM_ID: [u8; 4] = *b"STRM";

/// The destination of a result: the fields that its frame takes from the frame of the call.
#[derive(Debug)]
pub(super) struct Reply {
    pub dialect: Dialect,
    pub seq: u16,
    pub correlation_id: [u8; 16],
    /// False for a client that was admitted without the HMAC key: it refuses signed messages.
    pub is_signed: bool,
    pub is_batch: bool,
    /// A oneway call runs, and its result is dropped.
    pub is_oneway: bool,
    pub measure: Measure,
}

/// The fate of the connection after a reply.
#[derive(Debug, PartialEq, Eq)]
#[must_use]
pub(super) enum Next {
    /// The connection stays open.
    Open,
    /// The connection is closed. The reason is for the log.
    Close(String),
}

impl Reply {
    /// Appends the RESULT to `out`. A oneway call appends nothing.
    pub(super) fn write(
        &self,
        config: &FrontConfig,
        result: Result<Value, Exception>,
        out: &mut Vec<u8>,
    ) -> Next {
        let exception = match result {
            Ok(_) if self.is_oneway => return Next::Open,
            Ok(value) => match self.append(config, &value, false, out) {
                Ok(()) => return Next::Open,
                Err(error) => self.refused_result(&error),
            },
            Err(exception) => exception,
        };
        self.write_exception(config, exception, out)
    }

    /// Like [`Self::write`], for a dict with these items, which are never in memory all at once.
    pub(super) fn write_dict(
        &self,
        config: &FrontConfig,
        items: impl DictItems,
        out: &mut Vec<u8>,
    ) -> Next {
        if self.is_oneway {
            return Next::Open;
        }
        let encoded = self.append_payload(config, false, out, |out| {
            self.dialect.encode_dict(items, out)
        });
        match encoded {
            Ok(()) => Next::Open,
            Err(error) => self.write_exception(config, self.refused_result(&error), out),
        }
    }

    /// Appends the RESULT that opens the item stream `id`. As in Pyro, its payload is an exception for clients that know no
    /// streams.
    pub(super) fn write_stream(&self, config: &FrontConfig, id: &str, out: &mut Vec<u8>) -> Next {
        let mut frame = self.frame(true);
        frame.flags.item_stream_result = true;
        frame.annotations.insert(STREAM_ID, id.into());
        let exception = Exception::pyro(PyroClass::ProtocolError, "result of call is an iterator");
        let exception = Value::Exception(Box::new(exception));
        let options = options(config, false, self.is_signed);
        match frame.encode_with(&options, out, |out| self.dialect.encode(&exception, out)) {
            Ok(()) => Next::Open,
            Err(error) => Next::Close(format!("its stream cannot be sent: {error}")),
        }
    }

    fn write_exception(
        &self,
        config: &FrontConfig,
        exception: Exception,
        out: &mut Vec<u8>,
    ) -> Next {
        let next = if exception.closes_connection() {
            Next::Close(format!("{}: {}", exception.class.name(), exception.text()))
        } else {
            Next::Open
        };
        if self.is_oneway {
            return next;
        }
        let exception = Value::Exception(Box::new(exception));
        let Err(error) = self.append(config, &exception, true, out) else {
            return next;
        };
        let Value::Exception(exception) = exception else {
            return next;
        };
        let fallback = Exception::pyro(
            PyroClass::PyroError,
            format!(
                "Error serializing exception: {}. Original exception: <class '{}'>: {}",
                self.why(&error),
                exception.class.name(),
                exception.text()
            ),
        );
        match self.append(config, &Value::Exception(Box::new(fallback)), true, out) {
            Ok(()) => next,
            Err(error) => Next::Close(format!("its exception cannot be sent: {error}")),
        }
    }

    /// Returns the exception for a result that cannot be sent.
    fn refused_result(&self, error: &EncodeError) -> Exception {
        let class = match error {
            EncodeError::TooLarge { .. } => PyroClass::MessageTooLargeError,
            _ => PyroClass::SerializeError,
        };
        Exception::pyro(class, self.why(error))
    }

    /// Returns the reason why a value cannot be sent, in the words of Pyro's serializers if they
    /// have any.
    fn why(&self, error: &EncodeError) -> String {
        let EncodeError::Unserializable { type_name } = error else {
            return error.to_string();
        };
        let serializer = match self.dialect.serializer {
            Serializer::Serpent => "SerpentSerializer",
            Serializer::Json => "JsonSerializer",
            Serializer::Marshal => "MarshalSerializer",
            Serializer::Msgpack => "MsgpackSerializer",
            Serializer::Pickle => "PickleSerializer",
            Serializer::Dill => "DillSerializer",
            Serializer::Cloudpickle => "CloudpickleSerializer",
        };
        format!(
            "don't know how to serialize class <class '{type_name}'> using serializer {serializer}. \
             Give it vars() or an appropriate __getstate__"
        )
    }

    fn append(
        &self,
        config: &FrontConfig,
        value: &Value,
        is_exception: bool,
        out: &mut Vec<u8>,
    ) -> Result<(), EncodeError> {
        self.append_payload(config, is_exception, out, |out| {
            self.dialect.encode(value, out)
        })
    }

    fn append_payload(
        &self,
        config: &FrontConfig,
        is_exception: bool,
        out: &mut Vec<u8>,
        write_payload: impl FnOnce(&mut Vec<u8>) -> Result<(), EncodeError>,
    ) -> Result<(), EncodeError> {
        out.reserve(RESERVED_LEN);
        let options = options(config, !self.is_bare(is_exception), self.is_signed);
        self.frame(is_exception)
            .encode_with(&options, out, write_payload)
    }

    /// In Pyro4, exceptions bypass the code that compresses and annotates a reply.
    fn is_bare(&self, is_exception: bool) -> bool {
        is_exception && self.dialect.family == Family::Pyro4
    }

    /// Returns the RESULT without its payload.
    fn frame(&self, is_exception: bool) -> Frame {
        let Dialect {
            family, serializer, ..
        } = self.dialect;
        Frame {
            family,
            kind: MessageType::Result,
            flags: Flags {
                exception: is_exception,
                batch: self.is_batch && !is_exception,
                ..Flags::default()
            },
            seq: self.seq,
            serializer_id: serializer.id(family),
            correlation_id: (!self.is_bare(is_exception)).then_some(self.correlation_id),
            annotations: Default::default(),
            payload: Vec::new(),
        }
    }
}

/// Returns the encoding options for this server's frames. Compression is used only if
/// `may_compress` is true, and the HMAC key only if `is_signed`.
pub(super) fn options(
    config: &FrontConfig,
    may_compress: bool,
    is_signed: bool,
) -> EncodeOptions<'_> {
    EncodeOptions {
        compress: config.clients.compression && may_compress,
        hmac_key: config.clients.hmac_key.as_deref().filter(|_| is_signed),
        message_len_max: None,
    }
}

/// Returns the correlation id for the reply to a request: the request's own, or a new random UUID.
pub(super) fn correlation_id(request: Option<[u8; 16]>) -> [u8; 16] {
    request.unwrap_or_else(|| {
        let mut id: [u8; 16] = rand::random();
        // Version 4, variant 1 of RFC 9562.
        id[6] = id[6] & 0x0F | 0x40;
        id[8] = id[8] & 0x3F | 0x80;
        id
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fresh_correlation_id_is_a_random_uuid() {
        let id = correlation_id(None);
        assert_eq!(id[6] >> 4, 4);
        assert_eq!(id[8] >> 6, 0b10);
        assert_ne!(id, correlation_id(None));
        assert_eq!(correlation_id(Some([7; 16])), [7; 16]);
    }
}
