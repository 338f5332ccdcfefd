//! Reads YAML and JSON as protobuf messages: keys and types are those of the protos. Errors have the line.

use super::short;
use base64::Engine as _;
use base64::alphabet;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use base64::prelude::BASE64_STANDARD;
use buffa_descriptor::{
    DescriptorPool, EnumDescriptor, EnumValueDescriptor, FieldDescriptor, FieldKind, MessageDescriptor, ScalarType,
    SingularKind,
};
use peat_agent_core::yaml::MAX_BYTES;
use peat_files::text;
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Unexpected, Visitor};
use serde_json::{Map, Value};
use std::fmt;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

/// Keys that manifests have beside the names of fields: the message, the key, and the field that it stands for.
const ALIASES: [(&str, &str, &str); 3] = [
    ("ApplyWorkloadRequest", "revision", "revision_id"),
    ("ApplyWorkloadRequest", "desired", "desired_state"),
    ("ContainerSpec", "restart", "restart_policy"),
];

/// The key that names a compose file, or a file for a container. The JSON of its message has that name under this key too.
pub(super) const FILE: &str = "file";

/// Reads a text of at most [`MAX_BYTES`].
pub(super) fn read_text(input: impl io::Read) -> io::Result<String> {
    text::read(read_bytes(input)?.as_slice())
}

fn read_bytes(input: impl io::Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if input.take(MAX_BYTES as u64 + 1).read_to_end(&mut bytes)? > MAX_BYTES {
        return Err(io::Error::other(format!("it has more than {} MiB", MAX_BYTES >> 20)));
    }
    Ok(bytes)
}

/// Reads a message into its JSON form.
#[derive(Clone, Copy)]
pub(super) struct Message<'a> {
    pub(super) protos: &'a DescriptorPool,
    pub(super) descriptor: &'a MessageDescriptor,
    /// A message whose fields can stand beside those of `descriptor`.
    pub(super) inlined: Option<&'a MessageDescriptor>,
    /// Where relative names of files begin.
    pub(super) folder: &'a Path,
}

#[derive(Clone, Copy)]
struct Key<'a> {
    name: &'a str,
    field: &'a FieldDescriptor,
    /// Whether the value is the name of a file that has the value of the field.
    is_file: bool,
}

impl<'a> Message<'a> {
    fn name(&self) -> &'a str {
        self.descriptor.full_name().rsplit('.').next().unwrap_or_default()
    }

    /// All keys. Fields have their names of JSON besides.
    fn keys(&self) -> Vec<Key<'a>> {
        let fields = [Some(self.descriptor), self.inlined].into_iter().flatten().flat_map(MessageDescriptor::fields);
        let mut keys: Vec<_> = fields.map(|field| Key { name: field.name(), field, is_file: false }).collect();
        let alias = |name, field, is_file| Some(Key { name, field: self.descriptor.field_by_name(field)?, is_file });
        let aliases = ALIASES.iter().filter(|(message, ..)| *message == self.name());
        keys.extend(aliases.filter_map(|(_, name, field)| alias(name, field, false)));
        match self.name() {
            "ComposeSpec" => keys.extend(alias(FILE, "compose_yaml", true)),
            "ContainerFile" => keys.extend(alias(FILE, "content", true)),
            _ => {}
        }
        keys
    }

    /// Finds the key `text`, or says what is wrong with it. `fields`: those that have a value.
    fn find(&self, text: &str, fields: &Map<String, Value>) -> Result<Key<'a>, String> {
        let keys = self.keys();
        let key = keys.iter().find(|key| key.name == text || (key.field.json_name() == text && !key.is_file));
        if let Some(key) = key {
            let is_new = !fields.contains_key(key.field.json_name());
            return if is_new { Ok(*key) } else { Err(format!("`{text}` is set twice, maybe under another name")) };
        }
        if self.inlined.is_some() && text == "services" {
            return Err("this is a compose file: name it in a manifest, as `compose: {file: PATH}`".to_owned());
        }
        let near = peat_cli::suggest::nearest(text, keys.iter().map(|key| key.name));
        let names = || keys.iter().map(|key| key.name).collect::<Vec<_>>().join(", ");
        let hint = near.map_or_else(|| format!("write one of {}", names()), |near| format!("did you mean `{near}`?"));
        Err(format!("unknown key {text:?}; {hint}"))
    }

    fn of_kind(self, kind: SingularKind) -> Single<'a> {
        Single { parent: self, kind }
    }

    /// The content of a file, in base64, so that no byte of it changes on the way.
    fn read(&self, name: &str) -> Result<Value, String> {
        let path = self.folder.join(name);
        let is_text = self.name() == "ComposeSpec";
        let content = match File::open(&path) {
            Ok(file) if is_text => read_text(file).map(String::into_bytes),
            Ok(file) => read_bytes(file),
            Err(error) => Err(error),
        };
        let content = content.map_err(|error| format!("{} cannot be read: {error}", path.display()))?;
        Ok(BASE64_STANDARD.encode(content).into())
    }
}

impl<'de> DeserializeSeed<'de> for Message<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Message<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(short::form(self.name()).unwrap_or("lines `KEY: VALUE`"))
    }

    /// An empty document.
    fn visit_none<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Value, E> {
        short::parse(self.name(), text).ok_or_else(|| E::invalid_type(Unexpected::Str(text), &self))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let mut fields = Map::new();
        while let Some(key) = map.next_key_seed(Text("a key", |text: &str| self.find(text, &fields)))? {
            let value = if key.is_file {
                let read = |name: &str| Ok((name.into(), self.read(name)?));
                let (name, content) = map.next_value_seed(Text("the name of a file", read))?;
                fields.insert(FILE.to_owned(), name);
                content
            } else {
                map.next_value_seed(Field { parent: self, kind: key.field.kind() })?
            };
            fields.insert(key.field.json_name().to_owned(), value);
        }
        fields.retain(|_, value| !value.is_null());
        Ok(Value::Object(fields))
    }
}

/// Reads a text and converts it, so that an error has its line.
struct Text<F>(&'static str, F);

impl<'de, T, F: FnOnce(&str) -> Result<T, String>> DeserializeSeed<'de> for Text<F> {
    type Value = T;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<T, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl<T, F: FnOnce(&str) -> Result<T, String>> Visitor<'_> for Text<F> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<T, E> {
        (self.1)(text).map_err(E::custom)
    }
}

/// Reads the value of a field: one, a list or a map.
struct Field<'a> {
    parent: Message<'a>,
    kind: FieldKind,
}

impl<'de> DeserializeSeed<'de> for Field<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        match self.kind {
            FieldKind::Singular(kind) => self.parent.of_kind(kind).deserialize(deserializer),
            FieldKind::List(_) | FieldKind::Map { .. } => deserializer.deserialize_any(self),
        }
    }
}

impl<'de> Visitor<'de> for Field<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if matches!(self.kind, FieldKind::Map { .. }) { "lines `NAME: VALUE`" } else { "a list" })
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Value, A::Error> {
        let FieldKind::List(kind) = self.kind else { return Err(A::Error::invalid_type(Unexpected::Seq, &self)) };
        let mut values = Vec::new();
        while let Some(value) = list.next_element_seed(self.parent.of_kind(kind))? {
            if value.is_null() {
                return Err(A::Error::custom(format_args!("entry {} has no value", values.len() + 1)));
            }
            values.push(value);
        }
        Ok(values.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let FieldKind::Map { value, .. } = self.kind else {
            return Err(A::Error::invalid_type(Unexpected::Map, &self));
        };
        let mut values = Map::new();
        while let Some(key) = map.next_key_seed(Text("a name", |text: &str| unused_key(text, &values)))? {
            let value = map.next_value_seed(self.parent.of_kind(value))?;
            if value.is_null() {
                return Err(A::Error::custom(format_args!("`{key}` has no value: write \"\" for an empty text")));
            }
            values.insert(key, value);
        }
        Ok(values.into())
    }
}

/// Refuses a key that the map already has, because its second value would silently replace the first.
fn unused_key(text: &str, values: &Map<String, Value>) -> Result<String, String> {
    match values.contains_key(text) {
        true => Err(format!("`{text}` is set twice")),
        false => Ok(text.to_owned()),
    }
}

/// Reads one value.
struct Single<'a> {
    parent: Message<'a>,
    kind: SingularKind,
}

impl<'de> DeserializeSeed<'de> for Single<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        match self.kind {
            SingularKind::Message(index) => {
                let descriptor = self.parent.protos.message(index);
                Message { descriptor, inlined: None, ..self.parent }.deserialize(deserializer)
            }
            // As it was written: `1.10` stays `1.10`.
            SingularKind::Scalar(ScalarType::String | ScalarType::Bytes) => deserializer.deserialize_option(self),
            SingularKind::Scalar(_) | SingularKind::Enum(_) => deserializer.deserialize_any(self),
        }
    }
}

impl<'de> Visitor<'de> for Single<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            SingularKind::Scalar(ScalarType::Bool) => f.write_str("`true` or `false`"),
            SingularKind::Scalar(ScalarType::String | ScalarType::Bytes) => f.write_str("a text"),
            SingularKind::Scalar(ScalarType::Int32) => write!(f, "a whole number up to {}", i32::MAX),
            SingularKind::Scalar(ScalarType::Uint32) => write!(f, "a whole number from 0 to {}", u32::MAX),
            SingularKind::Enum(index) => {
                let values = values(self.parent.protos.enumeration(index));
                f.write_str(&values.map(|(short, _)| format!("`{short}`")).collect::<Vec<_>>().join(" or "))
            }
            SingularKind::Scalar(_) | SingularKind::Message(_) => f.write_str("a whole number"),
        }
    }

    fn visit_none<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_str(self)
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Value, E> {
        let is_bool = self.kind == SingularKind::Scalar(ScalarType::Bool);
        if is_bool { Ok(value.into()) } else { Err(E::invalid_type(Unexpected::Bool(value), &self)) }
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Value, E> {
        let is_valid = match self.kind {
            SingularKind::Scalar(ScalarType::Bool) | SingularKind::Enum(_) => false,
            SingularKind::Scalar(ScalarType::Int32) => i32::try_from(value).is_ok(),
            SingularKind::Scalar(ScalarType::Uint32) => u32::try_from(value).is_ok(),
            _ => true,
        };
        if is_valid { Ok(value.into()) } else { Err(E::invalid_value(Unexpected::Signed(value), &self)) }
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Value, E> {
        match i64::try_from(value) {
            Ok(value) => self.visit_i64(value),
            Err(_) => Err(E::invalid_value(Unexpected::Unsigned(value), &self)),
        }
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Value, E> {
        let value = match self.kind {
            // The error does not quote it, because a file may have secrets.
            SingularKind::Scalar(ScalarType::Bytes) if !is_base64(text) => return Err(E::custom("it is not base64")),
            SingularKind::Scalar(ScalarType::String | ScalarType::Bytes) => Some(text.into()),
            SingularKind::Scalar(ScalarType::Bool) => peat_cli::value::boolean(text).ok().map(Value::from),
            SingularKind::Enum(index) => {
                let mut values = values(self.parent.protos.enumeration(index));
                let value = values.find(|(short, full)| short.eq_ignore_ascii_case(text) || *full == text);
                value.map(|(_, full)| full.into())
            }
            // `010` is 8 for YAML 1.1, and 10 for people.
            _ if text.len() > 1 && text.trim_start_matches('-').starts_with('0') => None,
            _ => match text.parse() {
                Ok(number) => return self.visit_i64(number),
                Err(_) => None,
            },
        };
        value.ok_or_else(|| E::invalid_value(Unexpected::Str(text), &self))
    }
}

/// The short and the full names of an enum's values, without the unspecified one.
fn values(descriptor: &EnumDescriptor) -> impl Iterator<Item = (String, &str)> {
    let names = descriptor.values().iter().map(EnumValueDescriptor::name);
    let prefix = names.clone().next().unwrap_or_default().trim_end_matches("UNSPECIFIED");
    names.skip(1).map(move |name| (name.trim_start_matches(prefix).to_lowercase(), name))
}

/// The JSON of protobuf takes both alphabets, with or without padding.
fn is_base64(text: &str) -> bool {
    let config = GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent);
    [alphabet::STANDARD, alphabet::URL_SAFE].iter().any(|it| GeneralPurpose::new(it, config).decode(text).is_ok())
}
