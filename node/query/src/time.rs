//! Recognises times in strings, so that they compare by their instant.

use jiff::civil::Date;

const DAY: i32 = 24 * 60;

/// Whether queries take the text for a time.
pub fn is_time(text: &str) -> bool {
    in_utc(text).is_some()
}

/// A time of RFC 3339 in UTC, without the `Z` and without zeros at the end of its fraction. None for any other text.
///
/// These texts sort as their instants do, and stay comparable with other texts such as `2026-05`. As in SQL, a space may
/// stand for the `T` and before the offset, and the offset, the seconds, the minutes or the whole time may be missing.
pub(super) fn in_utc(text: &str) -> Option<Vec<u8>> {
    let (date, rest) = match text.as_bytes().split_first_chunk::<10>()? {
        (date, []) => (date, &b"00"[..]),
        (date, [b'T' | b't' | b' ', rest @ ..]) => (date, rest),
        _ => return None,
    };
    let [a, b, c, d, b'-', e, f, b'-', g, h] = *date else { return None };
    let year = i16::from(digits([a, b], 99)?) * 100 + i16::from(digits([c, d], 99)?);
    let date = Date::new(year, digits([e, f], 12)?, digits([g, h], 31)?).ok()?;
    let (hour, rest) = number(rest, b"", 23)?;
    let (minute, rest) = number(rest, b":", 59).unwrap_or((0, rest));
    let (second, rest) = number(rest, b":", 60).unwrap_or((0, rest));
    let (fraction, rest) = match rest {
        [b'.' | b',', rest @ ..] => rest.split_at(rest.iter().take_while(|byte| byte.is_ascii_digit()).count()),
        _ => (&[][..], rest),
    };
    let minutes = i32::from(hour) * 60 + i32::from(minute) - offset(rest)?;
    let date = match minutes {
        ..0 => date.yesterday().ok().filter(|date| date.year() >= 0)?,
        DAY.. => date.tomorrow().ok()?,
        _ => date,
    };
    let year = i32::from(date.year());
    let minutes = minutes.rem_euclid(DAY);
    let mut utc = b"0000-00-00T00:00:00".to_vec();
    let month = date.month().into();
    let day = date.day().into();
    let parts = [year / 100, year % 100, month, day, minutes / 60, minutes % 60, second.into()];
    for (at, part) in [0, 2, 5, 8, 11, 14, 17].into_iter().zip(parts) {
        utc[at] = b'0' + (part / 10) as u8;
        utc[at + 1] = b'0' + (part % 10) as u8;
    }
    if let Some(last) = fraction.iter().rposition(|digit| *digit != b'0') {
        utc.push(b'.');
        utc.extend(&fraction[..=last]);
    }
    Some(utc)
}

/// In minutes.
fn offset(text: &[u8]) -> Option<i32> {
    let (sign, rest) = match text.strip_prefix(b" ").unwrap_or(text) {
        b"" | b"Z" | b"z" | b"UTC" => return Some(0),
        [b'+', rest @ ..] => (1, rest),
        [b'-', rest @ ..] => (-1, rest),
        _ => return None,
    };
    let (hours, rest) = number(rest, b"", 23)?;
    let (minutes, rest) = number(rest, b":", 59).or_else(|| number(rest, b"", 59)).unwrap_or((0, rest));
    rest.is_empty().then(|| sign * (i32::from(hours) * 60 + i32::from(minutes)))
}

/// The two digits after `mark`, and what follows them.
fn number<'a>(text: &'a [u8], mark: &[u8], max: i8) -> Option<(i8, &'a [u8])> {
    let (pair, rest) = text.strip_prefix(mark)?.split_first_chunk()?;
    Some((digits(*pair, max)?, rest))
}

fn digits([tens, ones]: [u8; 2], max: i8) -> Option<i8> {
    let value =
        (tens.is_ascii_digit() && ones.is_ascii_digit()).then(|| ((tens - b'0') * 10 + ones - b'0').cast_signed());
    value.filter(|value| *value <= max)
}
