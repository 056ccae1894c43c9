//! Sends and receives the messages of an open link.

use crate::identity::{open, seal};
use crate::link_states::UnsentBytes;
use crate::queues::{QueuedMessage, ReceiveWindow, ReceivedMessage};
use crate::secure::EstablishedLink;
use cluster_bus::wire::Deframer;
use os::work_memory::BUS;
use snow::StatelessTransportState;
use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, BufReader, ReadBuf};
use tokio::sync::mpsc::UnboundedReceiver;

/// The maximum message size. A longer message closes the link.
const FRAME_BYTES_MAX: usize = 64 << 20;
/// The maximum size of one read.
const READ_BYTES: usize = 16 * 1024;
/// The size of the read buffer of an encrypted link.
pub(crate) const BUFFER_BYTES: usize = 4 * 1024;
/// Up to this size, the buffer for incomplete messages is exempt from memory accounting.
const USUAL_BUFFER_BYTES: usize = 4 * READ_BYTES;
/// The maximum size of one write.
const WRITE_BYTES: usize = 32 * 1024;

/// Sends the messages from `to_send` and calls `receive` with each incoming message, until the link closes.
pub(crate) async fn transfer(
    opened: EstablishedLink,
    to_send: UnboundedReceiver<QueuedMessage>,
    unsent: &UnsentBytes,
    receive: impl FnMut(ReceivedMessage),
) -> io::Result<()> {
    let cipher = opened.peer.map(|peer| peer.cipher);
    let (reader, writer) = tokio::io::split(opened.stream);
    let send = async {
        match send_all(writer, cipher.as_ref(), to_send, unsent).await {
            // The peer has closed the connection. Let the reader drain the remaining messages, and distinguish a
            // graceful close from a reset.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => std::future::pending().await,
            result => result,
        }
    };
    tokio::select! {
        result = receive_all(reader, cipher.as_ref(), &opened.first, receive) => result,
        result = send => result,
    }
}

async fn receive_all(
    reader: impl AsyncRead + Unpin,
    cipher: Option<&StatelessTransportState>,
    first: &[u8],
    mut receive: impl FnMut(ReceivedMessage),
) -> io::Result<()> {
    // Buffer reads on encrypted links, so that reading each length prefix does not cost an extra system call.
    let mut reader = BufReader::with_capacity(if cipher.is_some() { BUFFER_BYTES } else { 1 }, reader);
    let mut deframer = Deframer::new(FRAME_BYTES_MAX);
    deframer.push(first);
    let window = ReceiveWindow::default();
    let mut pieces = 0;
    let mut _large_buffer = None;
    loop {
        match cipher {
            Some(cipher) => deframer.push(open(cipher, &mut pieces, &mut reader, &mut Vec::new()).await?),
            None => read_into(&mut deframer, &mut reader).await?,
        }
        while let Some(frame) = deframer.next_frame().map_err(io::Error::other)? {
            receive(window.admit(frame).await);
        }
        // Release unused buffer capacity: there are two links per peer, and they are idle most of the time.
        let capacity = deframer.trim(0);
        _large_buffer = (capacity > USUAL_BUFFER_BYTES).then(|| BUS.charge_blocks([capacity]));
    }
}

/// Performs one read. The buffer is on the stack, so an idle link holds no read buffer.
async fn read_into(deframer: &mut Deframer, reader: &mut (impl AsyncRead + Unpin)) -> io::Result<()> {
    poll_fn(|context| {
        let mut room = [MaybeUninit::uninit(); READ_BYTES];
        let mut buf = ReadBuf::uninit(&mut room);
        ready!(Pin::new(&mut *reader).poll_read(context, &mut buf))?;
        deframer.push(buf.filled());
        Poll::Ready(if buf.filled().is_empty() { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(()) })
    })
    .await
}

async fn send_all(
    mut writer: impl AsyncWrite + Unpin,
    cipher: Option<&StatelessTransportState>,
    mut to_send: UnboundedReceiver<QueuedMessage>,
    unsent: &UnsentBytes,
) -> io::Result<()> {
    let mut pieces = 0;
    while let Some(first) = to_send.recv().await {
        // Batch all queued messages, to save system calls.
        let mut next = Some(first);
        let mut batch = Vec::new();
        let mut batched_bytes = 0;
        while let Some(queued) = next {
            for mut part in queued.message.parts() {
                while let Some((fitting, rest)) = part.split_at_checked(WRITE_BYTES - batch.len()) {
                    batch.extend_from_slice(fitting);
                    write(&mut writer, cipher, &mut pieces, &batch).await?;
                    unsent.sent(std::mem::take(&mut batched_bytes));
                    batch.clear();
                    part = rest;
                }
                batch.extend_from_slice(part);
            }
            batched_bytes += queued.message.queued_bytes();
            next = to_send.try_recv().ok();
        }
        write(&mut writer, cipher, &mut pieces, &batch).await?;
        // Flush, because TLS may still be buffering the end of the last message.
        writer.flush().await?;
        unsent.sent(batched_bytes);
    }
    Ok(())
}

async fn write(
    writer: &mut (impl AsyncWrite + Unpin),
    cipher: Option<&StatelessTransportState>,
    pieces: &mut u64,
    bytes: &[u8],
) -> io::Result<()> {
    match cipher {
        Some(cipher) => writer.write_all(&seal(cipher, pieces, bytes)?).await,
        None => writer.write_all(bytes).await,
    }
}
