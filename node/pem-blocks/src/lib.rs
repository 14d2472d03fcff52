//! The one reader of PEM text. Libraries see a block only at the start of a line, and skip any other without an error.
//! This reader also finds one after a byte-order mark, after indentation, and where `cat` has joined it to a file
//! without a final newline. The `tidy` test bans the libraries' readers elsewhere.

use rustls_pki_types::pem::{Error, PemObject};
use zeroize::Zeroizing;

const BEGIN: &[u8] = b"-----BEGIN ";
const END: &[u8] = b"-----END ";
const DASHES: &[u8] = b"-----";

/// All objects of one type, in order. Blocks of other types are skipped.
///
/// # Errors
/// A block is damaged. The error can quote the text, which may hold a secret.
pub fn all<T: PemObject>(text: &[u8]) -> Result<Vec<T>, Error> {
    objects(text).collect()
}

/// The first object of one type.
///
/// # Errors
/// There is none, or an earlier block is damaged.
pub fn first<T: PemObject>(text: &[u8]) -> Result<T, Error> {
    objects(text).next().unwrap_or(Err(Error::NoItemsFound))
}

fn objects<T: PemObject>(text: &[u8]) -> impl Iterator<Item = Result<T, Error>> {
    split(text).filter_map(|block| T::pem_slice_iter(&block).next())
}

/// The text of each block, as trimmed lines that end with LF. One that lacks its end is included, so that parsing it
/// fails. One that is commented out with `#` is not.
pub fn split(mut text: &[u8]) -> impl Iterator<Item = Zeroizing<Vec<u8>>> {
    std::iter::from_fn(move || {
        loop {
            let (before, rest) = text.split_at_checked(after(text, 0, BEGIN)? - BEGIN.len())?;
            let next = after(rest, BEGIN.len(), BEGIN).map_or(rest.len(), |end| end - BEGIN.len());
            let own = rest.get(..next)?;
            let end = after(own, BEGIN.len(), END).and_then(|label| after(own, label, DASHES));
            let block;
            (block, text) = rest.split_at_checked(end.unwrap_or(next))?;
            let prefix = lines(before).next_back().unwrap_or_default().trim_ascii_start();
            // A file's last comment may lack its newline too. It then ends with a word.
            if !matches!(prefix, [b'#'] | [b'#', .., b'#' | b' ' | b'\t']) {
                return Some(trimmed(block));
            }
        }
    })
}

fn trimmed(block: &[u8]) -> Zeroizing<Vec<u8>> {
    // Growing would leave copies of a key behind.
    let mut text = Zeroizing::new(Vec::with_capacity(block.len() + 1));
    for line in lines(block).map(<[u8]>::trim_ascii).filter(|line| !line.is_empty()) {
        text.extend_from_slice(line);
        text.push(b'\n');
    }
    text
}

fn lines(text: &[u8]) -> impl DoubleEndedIterator<Item = &[u8]> {
    text.split(|byte| matches!(byte, b'\n' | b'\r'))
}

/// The offset after the first `marker` from `from` on.
fn after(text: &[u8], from: usize, marker: &[u8]) -> Option<usize> {
    text.get(from..)?.windows(marker.len()).position(|window| window == marker).map(|at| from + at + marker.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls_pki_types::{CertificateDer, PrivateKeyDer};

    const ONE: &str = "-----BEGIN CERTIFICATE-----\nAQ==\n-----END CERTIFICATE-----";
    const TWO: &str = "-----BEGIN CERTIFICATE-----\nAg==\n-----END CERTIFICATE-----";

    fn contents(text: &str) -> Option<Vec<u8>> {
        Some(all::<CertificateDer<'_>>(text.as_bytes()).ok()?.iter().flat_map(|der| der.to_vec()).collect())
    }

    #[test]
    fn joined_files_lose_no_block() {
        for start in ["", "\u{feff}", "subject=x\n"] {
            for between in ["", "\n", "\u{feff}", "\n\u{feff}", " ", "\n# the end", "\nsubject=y\n"] {
                for newline in ["\n", "\r\n", "\r", "\n    "] {
                    let text = format!("{start}{ONE}{between}{TWO}").replace('\n', newline);
                    assert_eq!(contents(&text), Some(vec![1, 2]), "{text:?}");
                }
            }
        }
    }

    #[test]
    fn a_key_is_found_after_a_certificate() {
        let text = format!("{ONE}{}", TWO.replace("CERTIFICATE", "PRIVATE KEY"));
        assert_eq!(first::<PrivateKeyDer<'_>>(text.as_bytes()).unwrap().secret_der(), [2]);
        assert_eq!(contents(&text), Some(vec![1]));
    }

    #[test]
    fn a_block_that_is_commented_out_stays_out() {
        for comment in [format!("#{ONE}"), format!("# {}", ONE.replace('\n', "\n# ")), "# -----BEGIN ...".to_owned()] {
            assert_eq!(contents(&format!("{comment}\n{TWO}")), Some(vec![2]), "{comment}");
        }
    }

    #[test]
    fn a_block_without_its_end_is_an_error() {
        let cut = "-----BEGIN CERTIFICATE-----\nAQ==\n";
        assert_eq!([format!("{cut}{TWO}"), format!("{TWO}{cut}")].map(|text| contents(&text)), [None, None]);
    }
}
