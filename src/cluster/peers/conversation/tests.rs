//! Conversations over a slow link, which only signals keep open.

use std::sync::Arc;
use std::time::Duration;

use etcd_base::util::timeout;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
use tokio::time::sleep;

use super::{Conversation, ResponsePart};
use crate::peers::error::CallError;
use crate::peers::frame::{self, Envelope, FrameKind, MAX_BYTES};
use crate::peers::transfer::PORTION;

const TIMEOUT: Duration = Duration::from_secs(1);

fn conversation(stream: DuplexStream) -> Conversation {
    let stream = Box::new(stream);
    Conversation { stream, envelope: Envelope::default(), to: Arc::from("b:1"), timeout: TIMEOUT }
}

/// Returns the ends of a link that carries 10 kB/s. Like a kernel, it takes a whole buffer at once, and then
/// nothing until it has delivered that.
fn slow_link(buffer: usize) -> (DuplexStream, DuplexStream) {
    let (sender, near) = duplex(buffer);
    let (far, receiver) = duplex(buffer);
    let (mut near_reader, mut near_writer) = tokio::io::split(near);
    let (mut far_reader, mut far_writer) = tokio::io::split(far);
    tokio::spawn(async move { tokio::io::copy(&mut far_reader, &mut near_writer).await });
    tokio::spawn(async move {
        let mut taken = vec![0; buffer];
        while let Ok(length @ 1..) = near_reader.read(&mut taken).await {
            for packet in taken[..length].chunks(1000) {
                sleep(Duration::from_millis(100)).await;
                far_writer.write_all(packet).await.unwrap();
            }
        }
    });
    (sender, receiver)
}

#[tokio::test(start_paused = true)]
async fn request_takes_as_long_as_its_link_needs() {
    timeout::begin();
    for (length, buffer) in [(30_000, PORTION), (600_000, 2 * PORTION), (600_000, 50_000)] {
        let (sender, mut receiver) = slow_link(buffer);
        tokio::spawn(async move {
            let request = frame::read(&mut receiver, None, |_| MAX_BYTES).await.unwrap();
            let echo = request.unwrap().body.len().to_string();
            let piece = FrameKind::Piece;
            frame::write(&mut receiver, piece, Envelope::default(), echo.as_bytes()).await
        });
        let mut conversation = conversation(sender);
        conversation.send(FrameKind::Request, &vec![7; length]).await.unwrap();
        assert_eq!(
            conversation.next().await.unwrap(),
            ResponsePart::Piece(length.to_string().into())
        );
    }
}

#[tokio::test(start_paused = true)]
async fn sender_that_does_not_ask_gets_no_signal() {
    timeout::begin();
    let (mut sender, mut receiver) = slow_link(PORTION);
    let body = vec![7; 30_000];
    let mut bytes = Vec::new();
    frame::write_header(&mut bytes, frame::VERSION, FrameKind::Request, Envelope::default(), &body);
    bytes[frame::WANTS_SIGNALS] = 0;
    sender.write_all(&[bytes, body].concat()).await.unwrap();

    // The hash is that of the other header, which shows only after the last byte.
    let read = frame::read(&mut receiver, None, |_| MAX_BYTES).await;
    assert!(matches!(read, Err(frame::FrameError::Hash { .. })), "{read:?}");
    assert!(tokio::time::timeout(TIMEOUT, sender.read_u8()).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn signals_alone_do_not_keep_a_request_open() {
    timeout::begin();
    let (sender, mut receiver) = duplex(1);
    tokio::spawn(async move {
        while receiver.write_u8(0).await.is_ok() {
            sleep(TIMEOUT / 2).await;
        }
    });
    assert!(matches!(conversation(sender).next().await, Err(CallError::Lost { .. })));
}
