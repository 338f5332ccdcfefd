//! `docs/reference/api.md`, from the protos and their comments.

use std::collections::BTreeMap;

use prost::Message as _;
use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, FileDescriptorSet,
    ServiceDescriptorProto,
    field_descriptor_proto::{Label, Type},
};

use super::{code, page, table};

/// Numbers of fields in `descriptor.proto`, by which source locations name what a comment belongs to.
mod field {
    pub(super) const MESSAGE: i32 = 4;
    pub(super) const ENUM: i32 = 5;
    pub(super) const SERVICE: i32 = 6;
    /// Fields of a message, values of an enum and methods of a service.
    pub(super) const MEMBER: i32 = 2;
}

#[test]
fn reference_of_the_api_is_current() {
    let set = FileDescriptorSet::decode(peat_proto::sidecar::DESCRIPTOR_SET).unwrap();
    let mut text =
        "# API\n\nCalls and messages of a node. [The guide](../apps/applications.md) shows how to use them.\n\n"
            .to_owned();
    for file in set.file.iter().filter(|file| file.package().starts_with("peat.")) {
        text += &Proto::new(file).text();
    }
    page("api", "`proto/peat`", &text);
}

struct Proto<'a> {
    file: &'a FileDescriptorProto,
    /// Comments by the path of what they belong to.
    comments: BTreeMap<&'a [i32], &'a str>,
}

impl<'a> Proto<'a> {
    fn new(file: &'a FileDescriptorProto) -> Self {
        let locations = file.source_code_info.iter().flat_map(|info| &info.location);
        let comments = locations.filter(|location| location.leading_comments.is_some());
        Self {
            file,
            comments: comments.map(|location| (location.path.as_slice(), location.leading_comments())).collect(),
        }
    }

    fn text(&self) -> String {
        let mut text = String::new();
        for (index, service) in (0..).zip(&self.file.service) {
            text += &self.service(&[field::SERVICE, index], service);
        }
        let (empty, messages): (Vec<_>, Vec<_>) =
            (0..).zip(&self.file.message_type).partition(|(_, message)| message.field.is_empty());
        for (index, message) in messages {
            text += &self.message(&[field::MESSAGE, index], message);
        }
        for (index, values) in (0..).zip(&self.file.enum_type) {
            text += &self.values(&[field::ENUM, index], values);
        }
        let empty: Vec<String> = empty.iter().map(|(_, message)| code(message.name())).collect();
        text + &format!("Messages of {} without fields: {}.\n\n", code(self.file.package()), empty.join(", "))
    }

    fn comment(&self, path: &[i32]) -> String {
        let words = self.comments.get(path).into_iter().flat_map(|comment| comment.split_whitespace());
        words.collect::<Vec<_>>().join(" ")
    }

    fn member(&self, path: &[i32], index: i32) -> String {
        self.comment(&[path, &[field::MEMBER, index]].concat())
    }

    fn service(&self, path: &[i32], service: &ServiceDescriptorProto) -> String {
        let stream = |is_stream: bool| if is_stream { "stream of " } else { "" };
        let rows = (0..).zip(&service.method).map(|(index, method)| {
            let response = format!("{}{}", stream(method.server_streaming()), self.link(method.output_type()));
            [code(method.name()), self.link(method.input_type()), response, self.member(path, index)]
        });
        let rows = table(["call", "request", "response", "description"], rows);
        format!("## {}.{}\n\n{}{rows}", self.file.package(), service.name(), paragraph(&self.comment(path)))
    }

    fn message(&self, path: &[i32], message: &DescriptorProto) -> String {
        let rows = (0..).zip(&message.field).map(|(index, field)| {
            let group = field.oneof_index.filter(|_| !field.proto3_optional());
            let group = group.and_then(|group| message.oneof_decl.get(usize::try_from(group).ok()?));
            let group = group.map(|group| format!("One of `{}`. ", group.name())).unwrap_or_default();
            let number = field.number().to_string();
            [code(field.name()), number, self.field_type(field), format!("{group}{}", self.member(path, index))]
        });
        let rows = table(["field", "number", "type", "description"], rows);
        format!("### {}\n\n{}{rows}", message.name(), paragraph(&self.comment(path)))
    }

    fn values(&self, path: &[i32], values: &EnumDescriptorProto) -> String {
        let rows = (0..).zip(&values.value);
        let rows =
            rows.map(|(index, value)| [code(value.name()), value.number().to_string(), self.member(path, index)]);
        let rows = table(["value", "number", "description"], rows);
        format!("### {}\n\n{}{rows}", values.name(), paragraph(&self.comment(path)))
    }

    fn field_type(&self, field: &FieldDescriptorProto) -> String {
        let name = match field.r#type() {
            Type::Message | Type::Enum => self.link(field.type_name()),
            scalar => scalar.as_str_name().trim_start_matches("TYPE_").to_lowercase(),
        };
        match field.label() {
            Label::Repeated => format!("repeated {name}"),
            _ if field.proto3_optional() => format!("optional {name}"),
            _ => name,
        }
    }

    /// A type with a link to its table, if it has one on this page.
    fn link(&self, full_name: &str) -> String {
        let name = full_name.rsplit('.').next().unwrap_or(full_name);
        let is_empty = self.file.message_type.iter().any(|message| message.name() == name && message.field.is_empty());
        match full_name.strip_prefix(".peat.") {
            Some(_) if !is_empty => format!("[{name}](#{})", name.to_lowercase()),
            Some(_) => name.to_owned(),
            None => full_name.trim_start_matches('.').to_owned(),
        }
    }
}

fn paragraph(text: &str) -> String {
    if text.is_empty() { String::new() } else { format!("{text}\n\n") }
}
