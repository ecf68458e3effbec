//! Decodes a file as kubectl does: UTF-16 if its byte order mark says so, or else UTF-8. Invalid
//! bytes become U+FFFD.

const BOM: char = '\u{feff}';

/// Decodes a file. The error is a remedy for the user.
pub(super) fn decode(bytes: Vec<u8>) -> Result<String, &'static str> {
    let mut text = match bytes[..] {
        [0xff, 0xfe, ..] => decode_utf16(&bytes, u16::from_le_bytes),
        [0xfe, 0xff, ..] => decode_utf16(&bytes, u16::from_be_bytes),
        _ => String::from_utf8(bytes)
            .unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned()),
    };
    if text.contains('\0') {
        return Err("it contains NUL bytes: save it as UTF-8, or as UTF-16 with a byte order mark");
    }
    // Files that were concatenated have a mark each.
    if text.contains(BOM) {
        let mut previous = '\n';
        text.retain(|it| std::mem::replace(&mut previous, it) != '\n' || it != BOM);
    }
    Ok(text)
}

fn decode_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> String {
    let (units, rest) = bytes.as_chunks();
    let characters = char::decode_utf16(units.iter().copied().map(unit)).map(Result::ok);
    characters
        .chain(rest.iter().map(|_| None))
        .map(|it| it.unwrap_or(char::REPLACEMENT_CHARACTER))
        .collect()
}
