//! The interface through which a repair reaches the other validators, and the counts that it
//! reports.

use cretoai_consensus::Message;

/// The other validators, which a repair queries one after the other.
pub trait Others {
    /// Returns the number of other validators.
    fn count(&self) -> usize;

    /// Sends a fetch request to one validator, and returns its response. The response is empty if
    /// it cannot be reached.
    fn ask(&mut self, peer: usize, request: Message) -> Vec<Message>;

    /// Sends one validator a request for [`crate::PeerServer::serve_history`], and returns its
    /// response. The response is empty if it cannot be reached.
    fn fetch_history(&mut self, _peer: usize, _request: &[u8]) -> Vec<u8> {
        Vec::new()
    }

    /// Sends a request like [`Self::ask`], but skips the frames that `is_response` rejects: those
    /// of an earlier response may still arrive.
    fn ask_matching(
        &mut self,
        peer: usize,
        request: Message,
        is_response: &dyn Fn(&Message) -> bool,
    ) -> Vec<Message> {
        self.ask(peer, request).into_iter().filter(is_response).collect()
    }
}

/// The counts that a repair reports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rebuilt {
    /// The number of decisions in the new store.
    pub decisions: u64,
    /// The number of records that were fetched from peers.
    pub records: u64,
    /// The number of vertices that were fetched from peers.
    pub vertices: u64,
}
