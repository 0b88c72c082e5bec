//! Reading OTLP messages in place, in either encoding. Strings need not be UTF-8.

use cretoai_entry::json;
use opentelemetry_proto::tonic::logs::v1::{LogRecord, LogsData};
use prost::{
    Message,
    encoding::{self, DecodeContext, WireType, decode_key, decode_varint, skip_field},
};

/// The media type of the binary encoding.
pub const PROTOBUF: &str = "application/x-protobuf";
/// The size of the largest message that is decoded into a tree, in bytes.
const DECODED: usize = 256 << 10;

/// A field of a protobuf message.
#[derive(Clone, Copy)]
pub(crate) struct Field<'a> {
    pub(crate) number: u32,
    /// Its key and value.
    pub(crate) encoded: &'a [u8],
    wire_type: WireType,
    value: &'a [u8],
}

impl<'a> Field<'a> {
    fn first(message: &'a [u8]) -> Option<Self> {
        let mut rest = message;
        let (number, wire_type) = decode_key(&mut rest).ok()?;
        let mut value = rest;
        skip_field(wire_type, number, &mut rest, DecodeContext::default()).ok()?;
        if wire_type == WireType::LengthDelimited {
            decode_varint(&mut value).ok()?;
        }
        let [encoded, value] = [message, value].map(|from| &from[..from.len() - rest.len()]);
        Some(Self { number, encoded, wire_type, value })
    }

    pub(crate) fn message(&self) -> Option<&'a [u8]> {
        (self.wire_type == WireType::LengthDelimited).then_some(self.value)
    }
}

/// The fields of a message. The error, which comes last, is the remainder that is not a field.
pub(crate) fn fields(mut message: &[u8]) -> impl Iterator<Item = Result<Field<'_>, &[u8]>> {
    std::iter::from_fn(move || {
        let rest = Some(std::mem::take(&mut message)).filter(|rest| !rest.is_empty())?;
        Some(Field::first(rest).inspect(|it| message = &rest[it.encoded.len()..]).ok_or(rest))
    })
}

/// A message. Its fields are addressed by their number and their JSON name.
#[derive(Clone, Copy, Debug)]
pub enum Encoded<'a> {
    /// In protobuf.
    Protobuf(&'a [u8]),
    /// In JSON.
    Json(&'a [u8]),
}

impl<'a> Encoded<'a> {
    pub(crate) const fn bytes(self) -> &'a [u8] {
        let (Self::Protobuf(bytes) | Self::Json(bytes)) = self;
        bytes
    }

    /// The messages in a repeated field.
    pub fn repeated(self, number: u32, name: &str) -> Box<dyn Iterator<Item = Self> + 'a> {
        match self {
            Self::Protobuf(bytes) => {
                let own = fields(bytes).flatten().filter(move |field| field.number == number);
                Box::new(own.filter_map(|field| field.message()).map(Self::Protobuf))
            }
            Self::Json(bytes) => {
                Box::new(json::elements(json::member(bytes, name).unwrap_or(b"")).map(Self::Json))
            }
        }
    }

    /// The message in a field.
    #[must_use]
    pub fn child(self, number: u32, name: &str) -> Option<Self> {
        match self {
            Self::Protobuf(_) => self.repeated(number, name).last(),
            Self::Json(bytes) => json::member(bytes, name).map(Self::Json),
        }
    }

    /// The text of an `AnyValue` that is a string, a number or a boolean.
    #[must_use]
    pub fn scalar(self) -> Option<String> {
        let other = || match self {
            Self::Json(bytes) => {
                let [boolean, double] = json::select(bytes, ["boolValue", "doubleValue"]);
                Some(String::from_utf8_lossy(boolean.or(double)?).into())
            }
            Self::Protobuf(_) => self
                .text(2, "")
                .map(|bit| (bit != "0").to_string())
                .or_else(|| Some(f64::from_bits(self.text(4, "")?.parse().ok()?).to_string())),
        };
        self.text(1, "stringValue").or_else(|| self.text(3, "intValue")).or_else(other)
    }

    /// The string or integer in a field, as text.
    #[must_use]
    pub fn text(self, number: u32, name: &str) -> Option<String> {
        let Self::Protobuf(bytes) = self else {
            return Some(json::scalar(self.child(number, name)?.bytes())?.into());
        };
        let mut field = fields(bytes).flatten().filter(|field| field.number == number).last()?;
        Some(match field.wire_type {
            WireType::Varint => decode_varint(&mut field.value).ok()?.cast_signed().to_string(),
            WireType::SixtyFourBit => u64::from_le_bytes(field.value.try_into().ok()?).to_string(),
            _ => String::from_utf8_lossy(field.message()?).into(),
        })
    }
}

/// The string or integer attribute `key` of a record.
pub(crate) fn attribute(record: Encoded<'_>, key: &str) -> Option<String> {
    record.repeated(6, "attributes").find_map(|pair| {
        pair.text(1, "key").filter(|name| name == key)?;
        let value = pair.child(2, "value")?;
        value.text(1, "stringValue").or_else(|| value.text(3, "intValue"))
    })
}

/// Whether a strict reader accepts this log record.
pub(crate) fn is_record(record: Encoded<'_>) -> bool {
    match record {
        Encoded::Json(bytes) => bytes.starts_with(b"{") && json::is_valid(bytes),
        Encoded::Protobuf(bytes) if bytes.len() <= DECODED => LogRecord::decode(bytes).is_ok(),
        Encoded::Protobuf(bytes) => fields(bytes).all(|field| field.is_ok()),
    }
}

/// A `google.rpc.Status` in protobuf: the body of an OTLP error response.
#[must_use]
pub fn status(code: i32, message: String) -> Vec<u8> {
    let mut bytes = Vec::new();
    encoding::int32::encode(1, &code, &mut bytes);
    encoding::string::encode(2, &message, &mut bytes);
    bytes
}

/// OTLP/JSON for an event that was stored as OTLP/protobuf, to show it to people. `None` for any
/// other event, and for one that is too large to decode.
#[must_use]
pub fn to_json(content_type: &str, event: &[u8]) -> Option<String> {
    if content_type != PROTOBUF || event.len() > DECODED {
        return None;
    }
    serde_json::to_string(&LogsData::decode(event).ok()?).ok()
}
