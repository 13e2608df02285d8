//! A future that is polled only when it was woken itself, and not whenever its task is.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Wake, Waker};

/// A future that rarely changes, beside a busy one. It must stay in the task that polls it first.
pub(crate) struct WhenWoken<F> {
    future: Pin<Box<F>>,
    signal: Arc<Signal>,
}

struct Signal {
    is_woken: AtomicBool,
    task: OnceLock<Waker>,
}

impl<F> WhenWoken<F> {
    pub(crate) fn new(future: F) -> Self {
        let signal = Signal { is_woken: AtomicBool::new(true), task: OnceLock::new() };
        Self { future: Box::pin(future), signal: Arc::new(signal) }
    }
}

impl<F: Future> Future for WhenWoken<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        if !self.signal.is_woken.swap(false, Ordering::AcqRel) {
            return Poll::Pending;
        }
        self.signal.task.get_or_init(|| cx.waker().clone());
        let waker = Waker::from(Arc::clone(&self.signal));
        self.future.as_mut().poll(&mut Context::from_waker(&waker))
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        if let Some(task) = self.task.get() {
            task.wake_by_ref();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::sync::oneshot;

    use super::*;
    use crate::util::{limit, task};

    #[tokio::test]
    async fn future_is_polled_at_first_and_when_it_is_woken() {
        limit::begin();
        let ((sender, mut receiver), mut polls) = (oneshot::channel(), 0);
        let mut counted = WhenWoken::new(poll_fn(|cx| {
            polls += 1;
            Pin::new(&mut receiver).poll(cx)
        }));
        for _ in 0..10 {
            assert!(poll_fn(|cx| Poll::Ready(Pin::new(&mut counted).poll(cx))).await.is_pending());
        }
        task::spawn(async { sender.send(7) });
        assert_eq!(counted.await, Ok(7));
        assert_eq!(polls, 2);
    }
}
