//! Writes the binary format of modules and components.

/// The magic number and the version.
pub(super) const HEADER_BYTES: usize = 8;
pub(super) const CUSTOM_SECTION: u8 = 0;
pub(super) const MODULE_SECTION: u8 = 1;
pub(super) const CORE_INSTANCE_SECTION: u8 = 2;
pub(super) const CORE_TYPE_SECTION: u8 = 3;
pub(super) const ALIAS_SECTION: u8 = 6;
pub(super) const TYPE_SECTION: u8 = 7;
pub(super) const CANONICAL_SECTION: u8 = 8;
pub(super) const IMPORT_SECTION: u8 = 10;
pub(super) const EXPORT_SECTION: u8 = 11;
pub(super) const CORE_INSTANCE_SORT: u8 = 0x12;

pub(super) fn write_section(into: &mut Vec<u8>, id: u8, body: &[u8]) {
    into.push(id);
    write_length(into, body.len());
    into.extend_from_slice(body);
}

pub(super) fn write_name(into: &mut Vec<u8>, name: &str) {
    write_length(into, name.len());
    into.extend_from_slice(name.as_bytes());
}

/// Writes unsigned LEB128.
pub(super) fn write_length(into: &mut Vec<u8>, mut length: usize) {
    while length >= 0x80 {
        into.push(length as u8 | 0x80);
        length >>= 7;
    }
    into.push(length as u8);
}
