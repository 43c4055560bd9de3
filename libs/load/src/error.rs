//! The errors that end a load.

/// The reason why a load could not be run.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The connection could not be established or was lost.
    #[error("{endpoint}: {source}")]
    Io {
        /// The server.
        endpoint: String,
        /// The system's error.
        source: std::io::Error,
    },
    /// The server refused the connection.
    #[error("{endpoint} refused the connection: {reason}")]
    Refused {
        /// The server.
        endpoint: String,
        /// The server's reason.
        reason: String,
    },
    /// The server sent bytes that are not a valid reply.
    #[error("{endpoint} sent a wrong answer: {reason}")]
    Answer {
        /// The server.
        endpoint: String,
        /// The problem with the reply.
        reason: String,
    },
    /// The plan cannot be carried out, or the load could not be run on this machine.
    #[error("{0}")]
    Plan(String),
}
