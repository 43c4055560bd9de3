//! The CONNECT handshake: acceptance of a client, and the metadata of the object that it asks for.

use hearth_wire::{
    Dialect, Exception, Family, Flags, Frame, Limits, MessageType, Serializer, Value,
};

use super::reason::Reason;
use super::reply;
use crate::pyro::Front;
use crate::pyro::config::FrontConfig;
use crate::pyro::objects::object::Object;
use crate::pyro::objects::python;

/// The answer to a CONNECT.
#[derive(Debug)]
pub(super) enum Greeting {
    /// A CONNECTOK.
    Welcome(Frame),
    /// A CONNECTFAIL, and the reason for the log.
    Refused(Frame, Reason),
    /// No answer; the reason is for the log.
    Ignored(Reason),
}

/// Answers the first message of a connection, which is a CONNECT. `is_welcome` is false if its client lacks the HMAC key
/// and needs it.
pub(super) async fn greet(front: &Front, frame: &Frame, is_welcome: bool) -> Greeting {
    let config = &front.config;
    let family = frame.family;
    let id = frame.serializer_id;
    if family == Family::Pyro5 && !is_welcome {
        // Pyro5 has no HMAC, so its clients can neither sign their calls nor verify the replies.
        let text =
            "this name server requires messages signed with its HMAC key, which Pyro5 cannot do";
        return Greeting::Refused(refusal(frame, false, text), Reason::unsigned(text));
    }
    let Some(dialect) = dialect(config, frame) else {
        let reason = not_accepted_reason(frame);
        return match family {
            Family::Pyro4 => {
                Greeting::Refused(refusal(frame, false, &not_accepted_text(id)), reason)
            }
            Family::Pyro5 => Greeting::Ignored(reason),
        };
    };
    if let Err(exception) = frame.check_correlation_id() {
        let text = exception.text();
        return Greeting::Refused(refusal(frame, false, &text), text.into());
    }
    let decode = |limits: &Limits| dialect.decode(&frame.payload, limits);
    let request = front
        .expansions
        .decode(&config.clients.limits, decode)
        .await;
    match request.and_then(|request| welcome(frame, dialect, &request)) {
        Ok(welcome) => Greeting::Welcome(welcome),
        Err(exception) => {
            let text = exception.text();
            let refusal = refusal(frame, true, &text);
            let is_unknown_object = exception.class.name() == "DaemonError";
            let reason = match is_unknown_object {
                true => Reason::object(text),
                false => text.into(),
            };
            Greeting::Refused(refusal, reason)
        }
    }
}

fn welcome(frame: &Frame, dialect: Dialect, request: &Value) -> Result<Frame, Exception> {
    let family = frame.family;
    // The handshake data is for applications to validate. The name server only requires it to be
    // present.
    python::entry(request, "handshake")?;
    let with_metadata = family == Family::Pyro5 || frame.flags.meta_on_connect;
    let answer = if with_metadata {
        let object = Object::by_id(python::entry(request, "object")?)?;
        Value::Dict(vec![
            ("handshake".into(), "hello".into()),
            (
                "meta".into(),
                object.metadata(family, family == Family::Pyro4),
            ),
        ])
    } else {
        "hello".into()
    };
    let mut payload = Vec::new();
    dialect
        .encode(&answer, &mut payload)
        .map_err(|error| Exception::value_error(error.to_string()))?;
    Ok(Frame {
        family,
        kind: MessageType::ConnectOk,
        flags: Flags {
            meta_on_connect: with_metadata && family == Family::Pyro4,
            ..Flags::default()
        },
        seq: frame.seq,
        serializer_id: frame.serializer_id,
        correlation_id: Some(reply::correlation_id(frame.correlation_id)),
        annotations: Default::default(),
        payload,
    })
}

/// Returns the CONNECTFAIL that answers `frame`, in its serializer, or in marshal if that serializer must not be used.
pub(super) fn refusal(frame: &Frame, in_its_serializer: bool, text: &str) -> Frame {
    let mut refusal = if in_its_serializer {
        frame.refused(text)
    } else {
        Frame::connect_fail(frame.family, text)
    };
    refusal.seq = frame.seq;
    refusal.correlation_id = Some(reply::correlation_id(frame.correlation_id));
    refusal
}

/// Returns the dialect of the answer to `frame`, if its client may use its serializer here.
pub(super) fn dialect(config: &FrontConfig, frame: &Frame) -> Option<Dialect> {
    let family = frame.family;
    let serializer = Serializer::from_id(frame.serializer_id, family)?;
    // Pyro5 has no setting for its own serializers. Pickles are those of a fork.
    let accepted = if family == Family::Pyro5 && !serializer.is_pickle() {
        config.pyro5_serializers
    } else {
        config.clients.pyro4_serializers
    };
    if !accepted.contains(serializer) {
        return None;
    }
    Some(answering(config, frame, serializer))
}

/// Returns the dialect of the answer to `frame`, which `serializer` wrote.
pub(super) fn answering(config: &FrontConfig, frame: &Frame, serializer: Serializer) -> Dialect {
    let dialect = Dialect {
        pickle_protocol: match serializer {
            Serializer::Dill => config.clients.dill_protocol,
            _ => config.clients.pickle_protocol,
        },
        ..Dialect::new(frame.family, serializer)
    };
    dialect.answering(&frame.payload)
}

/// Returns Pyro4's text for a serializer that is not accepted.
pub(super) fn not_accepted_text(id: u16) -> String {
    format!("message used serializer that is not accepted: {id}")
}

/// Returns the reason for the log.
pub(super) fn not_accepted_reason(frame: &Frame) -> Reason {
    Reason::serializer(frame, not_accepted_text(frame.serializer_id))
}
