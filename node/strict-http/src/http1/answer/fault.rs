//! The ways in which a response can be malformed, with the texts that operators see. The sibling files detect them.

/// Why a response is not passed on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub enum AnswerFault {
    /// CR without LF, or LF without CR.
    #[error("a line of the answer ends with something else than CR LF")]
    LineEnd,
    /// NUL or another control character.
    #[error("the answer has a control character")]
    ControlByte,
    /// The first line is not a supported version, a status code and an optional reason.
    #[error("the answer does not begin with a status line of HTTP/1")]
    StatusLine,
    /// A header line does not start with a name and a colon.
    #[error("a line of the answer is no header field")]
    Field,
    /// `Content-Length` is present but not a single number.
    #[error("the answer has a Content-Length that is not one number")]
    ContentLength,
    /// `Transfer-Encoding` is anything but a single `chunked` in HTTP/1.1.
    #[error("the answer has a Transfer-Encoding that was not asked for")]
    TransferEncoding,
    /// Too many headers, header bytes or interim responses.
    #[error("the answer has too many header fields, or interim answers before it")]
    TooMuch,
    /// A chunk has an invalid size, does not end at its declared size, or has too many framing bytes.
    #[error("a chunk of the answer is malformed")]
    Chunk,
}

impl AnswerFault {
    /// A one-word reason for the access log.
    pub const fn reason(self) -> &'static str {
        match self {
            Self::LineEnd => "answer-line-end",
            Self::ControlByte => "answer-control-byte",
            Self::StatusLine | Self::Field | Self::Chunk => "answer-malformed",
            Self::ContentLength => "answer-content-length",
            Self::TransferEncoding => "answer-transfer-encoding",
            Self::TooMuch => "answer-head-too-large",
        }
    }
}
