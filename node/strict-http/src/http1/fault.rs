//! The ways in which a message can be malformed, with the texts that operators and clients see. The sibling files
//! detect them.

use reasons::Reason;

/// Why a message is not passed on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Fault {
    /// CR without LF, or LF without CR.
    LineEnd,
    /// NUL or another control character.
    ControlByte,
    /// The first byte is that of a TLS handshake.
    TlsHandshake,
    /// A line that begins with white space.
    FoldedLine,
    /// The request line does not have three words.
    RequestLine,
    /// The method is not an upper-case word.
    Method,
    /// The request target has an invalid character or form.
    Target,
    /// Neither HTTP/1.1 nor HTTP/1.0.
    Version,
    /// A header line does not start with a name directly followed by a colon.
    FieldName,
    /// Whitespace around a value, which HTTP/2 does not allow (RFC 9113, 8.2.1).
    FieldValue,
    /// `Content-Length` is repeated or not a single number.
    ContentLength,
    /// `Transfer-Encoding` is anything but a single `chunked` in HTTP/1.1.
    TransferEncoding,
    /// Both `Content-Length` and `Transfer-Encoding` are present.
    TwoLengths,
    /// Too many headers.
    TooManyFields,
    /// The head has too many bytes.
    HeadTooLong,
    /// The request target is longer than any parser accepts.
    TargetTooLong,
    /// A chunk size is not a hexadecimal number, or is too large.
    ChunkSize,
    /// A chunk extension has an invalid character, or the extensions are too long.
    ChunkExtension,
    /// A chunk does not end at its declared size.
    ChunkEnd,
    /// A trailer is malformed, or the trailers are too many or too long.
    Trailer,
}

impl Fault {
    #[cfg(test)]
    pub(super) const ALL: [Self; 20] = [
        Self::TlsHandshake,
        Self::LineEnd,
        Self::ControlByte,
        Self::FoldedLine,
        Self::RequestLine,
        Self::Method,
        Self::Target,
        Self::Version,
        Self::FieldName,
        Self::FieldValue,
        Self::ContentLength,
        Self::TransferEncoding,
        Self::TwoLengths,
        Self::TooManyFields,
        Self::HeadTooLong,
        Self::TargetTooLong,
        Self::ChunkSize,
        Self::ChunkExtension,
        Self::ChunkEnd,
        Self::Trailer,
    ];

    /// A one-word reason for the access log and the metrics.
    pub const fn reason(self) -> Reason {
        match self {
            Self::LineEnd => Reason::LineEnd,
            Self::ControlByte => Reason::ControlByte,
            Self::TlsHandshake => Reason::TlsOnPlainPort,
            Self::FoldedLine => Reason::FoldedLine,
            Self::RequestLine => Reason::RequestLine,
            Self::Method => Reason::Method,
            Self::Target => Reason::Target,
            Self::Version => Reason::HttpVersion,
            Self::FieldName => Reason::FieldName,
            Self::FieldValue => Reason::FieldValue,
            Self::ContentLength => Reason::ContentLength,
            Self::TransferEncoding => Reason::TransferEncoding,
            Self::TwoLengths => Reason::TwoLengths,
            Self::TooManyFields => Reason::TooManyFields,
            Self::HeadTooLong => Reason::FieldsTooLong,
            Self::TargetTooLong => Reason::TargetTooLong,
            Self::ChunkSize => Reason::ChunkSize,
            Self::ChunkExtension => Reason::ChunkExtension,
            Self::ChunkEnd => Reason::ChunkEnd,
            Self::Trailer => Reason::Trailer,
        }
    }

    /// The explanation for the client.
    pub const fn detail(self) -> &'static str {
        match self {
            Self::LineEnd => "a line does not end with CR LF",
            Self::ControlByte => "the head has a control character",
            Self::TlsHandshake => "this port does not use TLS",
            Self::FoldedLine => "a header line begins with white space",
            Self::RequestLine => "the request line is not a method, a target and a version with one space between them",
            Self::Method => "the method is not an upper-case word of 32 characters at most",
            Self::Target => "the request target has an invalid form or character",
            Self::Version => "the version is neither HTTP/1.1 nor HTTP/1.0",
            Self::FieldName => "a header line does not begin with a name of 256 characters at most and a colon",
            Self::FieldValue => "the value of a header field begins or ends with white space",
            Self::ContentLength => "Content-Length is not one number, given once",
            Self::TransferEncoding => "the only supported transfer encoding is chunked, given once, in HTTP/1.1",
            Self::TwoLengths => "both Transfer-Encoding and Content-Length are given",
            Self::TooManyFields => "there are too many header fields",
            Self::HeadTooLong => "the header fields have too many bytes",
            Self::TargetTooLong => "the request target has too many bytes",
            Self::ChunkSize => "the size of a chunk is not a hexadecimal number of 15 digits at most",
            Self::ChunkExtension => "the extension of a chunk is malformed, or there is too much of it",
            Self::ChunkEnd => "a chunk does not end where its size says",
            Self::Trailer => "a trailer field is malformed, or there are too many",
        }
    }
}
