//! The interface through which a repair reaches the other validators, and the counts that it
//! reports.

use cretoai_consensus::Message;

/// The other validators. They are asked one after the other.
pub trait Others {
    /// How many there are.
    fn count(&self) -> usize;

    /// The answer of one of them to a fetch: nothing if it cannot be reached.
    fn ask(&mut self, which: usize, request: Message) -> Vec<Message>;

    /// The response of one of them to a request for [`crate::PeerServer::serve_history`]. It is
    /// empty if that peer cannot be reached.
    fn fetch_history(&mut self, _which: usize, _request: &[u8]) -> Vec<u8> {
        Vec::new()
    }

    /// As [`Self::ask`], but skips the frames that `is_response` rejects: those of an earlier
    /// response may still arrive.
    fn ask_matching(
        &mut self,
        which: usize,
        request: Message,
        is_response: &dyn Fn(&Message) -> bool,
    ) -> Vec<Message> {
        self.ask(which, request).into_iter().filter(is_response).collect()
    }
}

/// The parts of a new store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rebuilt {
    /// All decisions.
    pub decisions: u64,
    /// Records that came from others.
    pub records: u64,
    /// Vertices that came from others.
    pub vertices: u64,
}
