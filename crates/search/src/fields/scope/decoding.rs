//! Applies the decodings of a profile, and passes what it has found in an event to the layers.

use super::{Captured, REST, Scope};
use crate::content::{
    decode::{byte_arrays, decode},
    layers::{Layers, Precedence},
};
use cretoai_entry::json;
use cretoai_intake::profile::TextEncoding;

impl Scope<'_> {
    /// Whether a pair has its value in quotes. auditd writes those as they are, so `acct="CAFE"` is
    /// no hexadecimal.
    fn is_quoted(&self, name: &str, value: &str) -> bool {
        let text = self.layer.text.as_deref().unwrap_or_default();
        self.budget.spend(text.len()) && text.contains(&format!("{name}=\"{value}\""))
    }

    /// Applies the decodings that have `names`.
    pub(super) fn decode_values(&mut self) {
        let (profile, layer) = (self.profile, self.layer);
        for rule in &profile.decode {
            let Some(names) = rule.names.as_ref().filter(|_| self.holds(&rule.when)) else {
                continue;
            };
            if rule.encoding == TextEncoding::Bytes {
                for (name, value) in layer.document.entries() {
                    let texts = self.budget.spend(value.len()).then(|| byte_arrays(value));
                    let texts = texts.flatten().filter(|_| self.is_match(names, &name));
                    for text in texts.into_iter().flatten() {
                        if self.budget.allocate(name.len() + text.len()) {
                            self.captured.decoded.push(self.captured.values.len());
                            self.captured.values.push((name.to_string(), text));
                            self.captured.decoded_members += 1;
                        }
                    }
                }
                continue;
            }
            for at in self.captured.constants..self.captured.values.len() {
                let (name, value) = &self.captured.values[at];
                let is_wanted = name != REST && self.budget.spend(value.len());
                let text = is_wanted.then(|| decode(rule.encoding, value)).flatten().filter(|_| {
                    self.is_match(names, name)
                        && !(rule.encoding == TextEncoding::Hex && self.is_quoted(name, value))
                });
                if let Some(text) = text {
                    self.captured.values[at].1 = text;
                    self.captured.decoded.push(at);
                }
            }
        }
    }

    /// Records the text of the decodings that have a `path`.
    fn record_texts(&self, layers: &mut Layers) {
        for rule in &self.profile.decode {
            let mut add = |text: &[u8]| {
                let text = self.budget.spend(text.len()).then(|| String::from_utf8_lossy(text));
                if let Some(text) = text.and_then(|text| decode(rule.encoding, &text)) {
                    layers.add_decoded(text);
                }
            };
            let present = rule.paths.iter().filter(|path| self.may_have(path));
            for path in present.filter(|_| self.holds(&rule.when)) {
                self.any(path, &mut |leaf| {
                    let members = leaf.object().into_iter().flat_map(json::members);
                    members
                        .filter_map(|(_, own)| json::scalar(own))
                        .for_each(|own| add(own.as_bytes()));
                    if let Some(text) = leaf.text() {
                        add(&self.layer.completed(&text));
                    }
                    false
                });
            }
        }
    }

    /// Records what the profile has captured and decoded in a layer of this depth.
    pub(crate) fn record(self, layers: &mut Layers, depth: usize, precedence: Precedence) {
        self.record_texts(layers);
        let Captured { mut values, constants, decoded_members, decoded, lacks_pairs } =
            self.captured;
        if lacks_pairs {
            layers.omissions.pairs = true;
            // A decoding with a path has read the whole text.
            layers.omissions.text |= self.profile.decode.iter().any(|rule| rule.paths.is_empty());
        }
        if values.is_empty() {
            return;
        }
        decoded.into_iter().for_each(|at| layers.add_decoded(values[at].1.clone()));
        let members = values.split_off(values.len() - decoded_members);
        layers.add_pairs((depth, Precedence::DecodedMembers), members);
        // Constants and `rest` only serve the profile; the event does not state them.
        values.drain(..constants);
        if self.profile.pairs.is_some()
            && let Some(at) = values.iter().position(|(name, _)| name == REST)
            && !self.profile.patterns.is_empty()
        {
            values.remove(at);
        }
        values.retain(|(_, value)| !value.is_empty());
        layers.add_pairs((depth, precedence), values);
    }
}
