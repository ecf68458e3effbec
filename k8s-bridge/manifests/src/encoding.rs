//! Decodes a file as kubectl does: UTF-16 if its byte order mark says so, or else UTF-8. Invalid
//! bytes become U+FFFD.

use encoding_rs::UTF_8;

/// Decodes a file. The error is a remedy for the user.
pub(super) fn decode(bytes: &[u8]) -> Result<String, &'static str> {
    let (text, ..) = UTF_8.decode(bytes);
    if text.contains('\0') {
        return Err("it contains NUL bytes: save it as UTF-8, or as UTF-16 with a byte order mark");
    }

    // Files that were concatenated have a mark each.
    Ok(text.replace("\n\u{feff}", "\n"))
}
