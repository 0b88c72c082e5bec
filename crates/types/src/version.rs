//! The version byte of the formats that outlive a release: files that people keep and sign.

use borsh::{BorshDeserialize, BorshSerialize, io};

/// The first byte of a format of version `V`. Bytes of any other version are refused by their
/// number. Hashes and signatures cover it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Version<const V: u8>;

/// Whether a release could give a format this version. Text and most other formats start with a
/// higher byte.
pub(crate) const fn is_version(byte: u8) -> bool {
    matches!(byte, 1..=31)
}

impl<const V: u8> BorshSerialize for Version<V> {
    fn serialize<W: io::Write>(&self, writer: &mut W) -> io::Result<()> {
        writer.write_all(&[V])
    }
}

impl<const V: u8> BorshDeserialize for Version<V> {
    fn deserialize_reader<R: io::Read>(reader: &mut R) -> io::Result<Self> {
        match u8::deserialize_reader(reader)? {
            found if found == V => Ok(Self),
            found if !is_version(found) => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "it does not start with a version byte, so it is text or another format",
            )),
            found => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!(
                    "it is of version {found}, and this program reads version {V}; use the \
                     program of the release that made it"
                ),
            )),
        }
    }
}
