//! Splits a target's input into length-prefixed pieces. Every byte string is a valid sequence of pieces, so no mutation
//! is wasted.

/// Further pieces are ignored, to bound the run time.
pub const PIECES_MAX: usize = 512;

/// Iterates over the pieces. Each has a two-byte little-endian length prefix; the last may be truncated.
pub fn pieces(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = bytes.split_first_chunk::<2>()?;
        let length = usize::from(u16::from_le_bytes(*length)).min(rest.len());
        let (piece, rest) = rest.split_at(length);
        bytes = rest;
        Some(piece)
    })
    .take(PIECES_MAX)
}

/// Encodes pieces as one input.
#[must_use]
pub fn join<'a>(pieces: impl IntoIterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for piece in pieces {
        let length = u16::try_from(piece.len()).expect("a piece has at most 65535 bytes");
        bytes.extend_from_slice(&length.to_le_bytes());
        bytes.extend_from_slice(piece);
    }
    bytes
}

/// Splits off the first byte, which selects how the rest is interpreted.
#[must_use]
pub fn choice(bytes: &[u8]) -> (u8, &[u8]) {
    bytes.split_first().map_or((0, bytes), |(first, rest)| (*first, rest))
}
