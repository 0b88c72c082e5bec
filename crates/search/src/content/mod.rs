//! Reads the content of an event: its named values, the layers inside it, and its words.

pub(crate) mod decode;
pub(crate) mod document;
pub(crate) mod generic_names;
pub(crate) mod layers;
pub(crate) mod repeats;
pub(crate) mod view;
pub(crate) mod words;
