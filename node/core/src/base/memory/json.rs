//! Measures JSON without parsing it. Parsed, a megabyte of `{"":0}` takes a hundred.

/// The first node of a B-tree, which has room for eleven members.
const OBJECT_BYTES: usize = 640;

/// A member in a node that is half full, and the least memory for its name.
const MEMBER_BYTES: usize = 72;

/// The first allocation of a vector, which has room for four values.
const ARRAY_BYTES: usize = 128;

/// A value in a vector that has just doubled.
const VALUE_BYTES: usize = 64;

/// What a JSON text consists of. Any bytes have a shape, also invalid ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct JsonShape {
    /// The length of the text.
    pub bytes: usize,
    /// Members and elements at all levels. An empty object or array counts as if it had one.
    pub values: usize,
    objects: usize,
    members: usize,
    arrays: usize,
}

/// A member of the outermost object of a large document, with its name.
const OUTER_MEMBER_BYTES: usize = 128;

impl JsonShape {
    /// A document with more values is large: only its outermost object is parsed, and its members stay text.
    pub(crate) const MOST_PARSED_VALUES: usize = 4096;

    /// Reads `text` once, and allocates nothing.
    pub fn of(text: &[u8]) -> Self {
        let mut shape = Self { bytes: text.len(), ..Self::default() };
        let mut is_in_string = false;
        let mut bytes = text.iter();
        while let Some(byte) = bytes.next() {
            match byte {
                b'"' => is_in_string = !is_in_string,
                b'\\' if is_in_string => _ = bytes.next(),
                _ if is_in_string => {}
                b'{' => shape.objects += 1,
                b'[' => shape.arrays += 1,
                b':' => shape.members += 1,
                b',' => shape.values += 1,
                _ => {}
            }
        }
        shape.values += shape.objects + shape.arrays;
        shape
    }

    pub(crate) const fn is_large(self) -> bool {
        self.values > Self::MOST_PARSED_VALUES
    }

    /// About the most memory that the text takes as a [`Document`](crate::docs::Document).
    pub const fn document_bytes(self) -> usize {
        if self.is_large() { 3 * self.bytes + self.members * OUTER_MEMBER_BYTES } else { self.parsed_bytes() }
    }

    /// About the most memory that the text takes as a [`serde_json::Value`].
    pub const fn parsed_bytes(self) -> usize {
        self.bytes
            + self.objects * OBJECT_BYTES
            + self.members * MEMBER_BYTES
            + self.arrays * ARRAY_BYTES
            + self.values * VALUE_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn punctuation_in_strings_is_no_structure() {
        let text = br#"{"a":[1,2,{"b\"":"{[,:\\"}],"c":0}"#;
        assert_eq!(JsonShape::of(text), JsonShape { bytes: text.len(), values: 6, objects: 2, members: 3, arrays: 1 });
    }
}
