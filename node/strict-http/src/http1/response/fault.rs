//! The ways in which a response can be malformed, with the texts that operators see. The sibling files detect them.

use reasons::Reason;

/// Why a response is not passed on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub enum ResponseFault {
    /// CR without LF, or LF without CR.
    #[error("a line of the response does not end with CR LF")]
    LineEnd,
    /// NUL or another control character.
    #[error("the response has a control character")]
    ControlByte,
    /// The first line is not a supported version, a status code and an optional reason.
    #[error("the response does not begin with an HTTP/1 status line")]
    StatusLine,
    /// A header line does not start with a name and a colon.
    #[error("a header line of the response is malformed")]
    Field,
    /// `Content-Length` is present but not a single number.
    #[error("the response has a Content-Length that is not one number")]
    ContentLength,
    /// `Transfer-Encoding` is anything but a single `chunked` in HTTP/1.1.
    #[error("the response has an unsupported Transfer-Encoding")]
    TransferEncoding,
    /// Too many headers, header bytes or interim responses.
    #[error("the response has too many headers, or too many interim responses precede it")]
    TooMuch,
    /// A chunk has an invalid size, does not end at its declared size, or has too many framing bytes.
    #[error("a chunk of the response is malformed")]
    Chunk,
}

impl ResponseFault {
    /// A one-word reason for the access log.
    pub const fn reason(self) -> Reason {
        match self {
            Self::LineEnd => Reason::AnswerLineEnd,
            Self::ControlByte => Reason::AnswerControlByte,
            Self::StatusLine | Self::Field | Self::Chunk => Reason::AnswerMalformed,
            Self::ContentLength => Reason::AnswerContentLength,
            Self::TransferEncoding => Reason::AnswerTransferEncoding,
            Self::TooMuch => Reason::AnswerHeadTooLarge,
        }
    }
}
