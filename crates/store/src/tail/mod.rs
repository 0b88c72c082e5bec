//! The vertices and payloads of the newest records, as a turn writes them.

pub(super) mod lanes;
pub(super) mod recent;
pub(super) mod vertex_files;
