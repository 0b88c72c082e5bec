//! The progress of the requests on one connection. The connection's task, its bodies and the table
//! of places share it.

use hyper::http::Extensions;
use std::{
    pin::Pin,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::Waker,
    time::{Duration, Instant},
};
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, SetOnce},
    time::Sleep,
};

tokio::task_local! {
    /// The connection that this task serves.
    pub(crate) static SERVED: Arc<Exchange>;
}

/// Calls `update` with the value that the service keeps for the current request's connection. All
/// streams of an HTTP/2 connection share it. Returns `None` outside a connection.
pub fn with_connection_state<T, R>(update: impl FnOnce(&mut T) -> R) -> Option<R>
where
    T: Clone + Default + Send + Sync + 'static,
{
    let with_state = |exchange: &Arc<Exchange>| {
        let mut state = exchange.state.lock().unwrap_or_else(PoisonError::into_inner);
        update(state.get_or_insert_default())
    };
    SERVED.try_with(with_state).ok()
}

#[derive(Debug)]
pub(crate) struct Exchange {
    opened: Instant,
    /// Requests handed to the service.
    begun: AtomicU64,
    /// Answers that hyper has received whole.
    ended: AtomicU64,
    /// The permit of the request in flight, and when it was admitted.
    permit: Mutex<Option<(OwnedSemaphorePermit, Instant)>>,
    /// The body of the newest request has arrived whole.
    whole: AtomicBool,
    /// The newest answer is a stream of events.
    streams: AtomicBool,
    half_closed: Mutex<HalfClosed>,
    /// Milliseconds after `opened`, plus 1, at which the reader stopped reading; 0 while it reads.
    stalled: AtomicU64,
    pub(crate) evicted: Notify,
    /// Set once the server probes a client that has closed its direction.
    pub(crate) probed: SetOnce<()>,
    /// Set once the client has reset a connection that it had half closed.
    pub(crate) departed: SetOnce<()>,
    timer: Mutex<Option<Pin<Box<Sleep>>>>,
    /// The service's values for the whole connection.
    state: Arc<Mutex<Extensions>>,
}

/// The end of the requests of a caller that has closed its own direction. hyper drops the request
/// at work when it reads the end, so the end is kept from it until the answer has gone out.
#[derive(Debug, Default)]
struct HalfClosed {
    /// Wakes hyper while the end is kept from it. The caller waits for its answer, or has gone.
    reader: Option<Waker>,
    /// Wakes the service that waited for more of its request.
    service: Option<Waker>,
    /// A part of the last request will never come.
    cut_off: bool,
    /// How long the newest request may go on after the end, if not until it is answered.
    grace: Option<Duration>,
    /// Whether the newest request's handler wants to know if its client has left.
    is_watched: bool,
}

impl Exchange {
    pub(crate) fn new() -> Self {
        Self::with_state(Arc::default())
    }

    /// Returns the exchange for a new HTTP/2 stream of this connection.
    pub(crate) fn new_stream(&self) -> Self {
        Self::with_state(Arc::clone(&self.state))
    }

    fn with_state(state: Arc<Mutex<Extensions>>) -> Self {
        Self {
            opened: Instant::now(),
            begun: AtomicU64::new(0),
            ended: AtomicU64::new(0),
            permit: Mutex::default(),
            whole: AtomicBool::new(false),
            streams: AtomicBool::new(false),
            half_closed: Mutex::default(),
            stalled: AtomicU64::new(0),
            evicted: Notify::new(),
            probed: SetOnce::new(),
            departed: SetOnce::new(),
            timer: Mutex::default(),
            state,
        }
    }

    /// The connection's timer, while no deadline has borrowed it.
    pub(crate) fn timer(&self) -> MutexGuard<'_, Option<Pin<Box<Sleep>>>> {
        self.timer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// How long the connection has been open.
    pub(crate) fn age(&self) -> Duration {
        self.opened.elapsed()
    }

    pub(crate) fn begin(&self) {
        self.whole.store(false, Ordering::Release);
        self.half_closed().grace = None;
        self.begun.fetch_add(1, Ordering::AcqRel);
    }

    /// Counts an HTTP/2 stream as a request at work on its connection.
    pub(crate) fn begin_stream(&self) {
        self.begun.fetch_add(1, Ordering::AcqRel);
    }

    /// Notes whether the answer that begins is a stream of events.
    pub(crate) fn answer(&self, streams: bool) {
        self.streams.store(streams, Ordering::Release);
    }

    pub(crate) fn streams(&self) -> bool {
        self.streams.load(Ordering::Acquire)
    }

    pub(crate) fn arrived(&self) {
        self.whole.store(true, Ordering::Release);
    }

    pub(crate) fn end(&self) {
        self.ended.fetch_add(1, Ordering::AcqRel);
        self.permit().take_if(|_| self.between());
    }

    pub(crate) fn permit(&self) -> MutexGuard<'_, Option<(OwnedSemaphorePermit, Instant)>> {
        self.permit.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// How long ago the request in flight was admitted.
    pub(crate) fn admitted_for(&self) -> Option<Duration> {
        self.permit().as_ref().map(|(_, since)| since.elapsed())
    }

    pub(crate) fn begun(&self) -> u64 {
        self.begun.load(Ordering::Acquire)
    }

    /// The number of requests whose response is not complete.
    pub(crate) fn in_flight(&self) -> u64 {
        self.begun().saturating_sub(self.ended.load(Ordering::Acquire))
    }

    /// Whether hyper has the whole answer to every request so far.
    pub(crate) fn between(&self) -> bool {
        self.begun.load(Ordering::Acquire) == self.ended.load(Ordering::Acquire)
    }

    /// Whether the caller has read every answer so far. hyper may have the whole answer long before
    /// a slow reader does.
    pub(crate) fn is_idle(&self) -> bool {
        self.between() && !self.is_stalled()
    }

    /// Whether nothing of the newest request is still to come.
    pub(crate) fn is_whole(&self) -> bool {
        self.whole.load(Ordering::Acquire)
    }

    fn half_closed(&self) -> MutexGuard<'_, HalfClosed> {
        self.half_closed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that the caller sends nothing more. Returns whether that is kept from hyper, whose
    /// reader this is. The reader of a stream has gone.
    pub(crate) fn half_close(&self, reader: &Waker) -> bool {
        let mut half_closed = self.half_closed();
        let waits = !self.between() && !self.streams() && !half_closed.cut_off;
        half_closed.reader = waits.then(|| reader.clone());
        // The service has not yet seen all that came. It asks again if that is not enough.
        if let Some(service) = half_closed.service.take() {
            service.wake();
        }
        waits
    }

    /// Limits the time for which the end is kept from hyper during the newest request. The
    /// shortest limit counts.
    pub(crate) fn limit_half_close(&self, grace: Duration) {
        let mut half_closed = self.half_closed();
        let grace = half_closed.grace.map_or(grace, |earlier| earlier.min(grace));
        if half_closed.grace.replace(grace).is_none() {
            half_closed.reader.iter().for_each(Waker::wake_by_ref);
        }
    }

    pub(crate) fn half_close_grace(&self) -> Option<Duration> {
        self.half_closed().grace
    }

    pub(crate) fn watch_departure(&self, is_watched: bool) {
        let mut half_closed = self.half_closed();
        half_closed.is_watched = is_watched;
        half_closed.reader.iter().for_each(Waker::wake_by_ref);
    }

    pub(crate) fn is_departure_watched(&self) -> bool {
        self.half_closed().is_watched && !self.departed.initialized()
    }

    pub(crate) fn begin_probe(&self) {
        // An error means that it was set before.
        self.probed.set(()).unwrap_or_default();
    }

    pub(crate) fn depart(&self) {
        // An error means that it was set before.
        self.departed.set(()).unwrap_or_default();
    }

    /// Notes that the service waits for more of its request.
    pub(crate) fn lacks(&self, service: &Waker) {
        let mut half_closed = self.half_closed();
        half_closed.service = Some(service.clone());
        if let Some(reader) = half_closed.reader.take() {
            half_closed.cut_off = true;
            reader.wake();
        }
    }

    /// Notes that all answers have gone out. hyper may now read the end of the requests.
    pub(crate) fn answered(&self) {
        if let Some(reader) = self.half_closed().reader.take() {
            reader.wake();
        }
    }

    /// Notes that a refusal went out in place of an answer. The rest of the request is unread.
    pub(crate) fn refused(&self) {
        self.whole.store(false, Ordering::Release);
    }

    pub(crate) fn stall(&self) {
        let now = u64::try_from(self.opened.elapsed().as_millis()).unwrap_or(u64::MAX - 1) + 1;
        // The first moment counts.
        let first =
            self.stalled.compare_exchange(0, now, Ordering::AcqRel, Ordering::Acquire).is_ok();
        tracing::trace!(first, "a reader does not read");
    }

    pub(crate) fn moved(&self) {
        self.stalled.store(0, Ordering::Release);
    }

    pub(crate) fn is_stalled(&self) -> bool {
        self.stalled.load(Ordering::Acquire) != 0
    }

    /// Whether the place may go to another caller: either no whole request is at work after the
    /// time of grace, or its caller may have gone, or the answer has not been read for `patience`.
    pub(crate) fn gives_way(&self, grace: Duration, patience: Duration) -> bool {
        let may_have_gone = || self.half_closed().reader.is_some();
        if self.between() || !self.is_whole() || may_have_gone() {
            return self.opened.elapsed() >= grace;
        }
        self.lags(patience)
    }

    /// Whether the answer has not been read for `patience`.
    pub(crate) fn lags(&self, patience: Duration) -> bool {
        match self.stalled.load(Ordering::Acquire) {
            0 => false,
            since => self.opened.elapsed() >= Duration::from_millis(since) + patience,
        }
    }
}
