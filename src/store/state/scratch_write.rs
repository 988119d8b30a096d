//! Writes the messages of scratch queues to the scratch file.
//!
//! ```text
//! message: length u32 | crc u32 | seq u64, little-endian | options | message
//!          length: of options and message; crc is CRC32C over seq, options and message
//! ```

use std::io;

use tidegate_model::QueueId;

use super::SharedState;
use super::scratch::{NOWHERE, ScratchFile};
use crate::counters::add;
use crate::error::{StoreError, is_no_space};
use crate::hot::extents::Extents;
use crate::hot::queue::HotQueue;
use crate::wal::frame::Frame;

/// The length of the header before each message.
pub const HEAD_BYTES: usize = 16;

/// Bodies from this size on are written in pieces, so that none is in memory twice.
const BODY_BYTES_MIN: usize = 64 << 10;

/// A prepared write of one queue's messages, with the extents allocated for it.
struct Draft {
    extents: Extents,
    from: u64,
    taken: Vec<u32>,
}

/// Writes all messages that wait in memory for the scratch file. Returns `false` if the disk is full or the
/// file cannot be created; the messages then stay in memory.
///
/// # Errors
/// Any other failure: the store must stop.
pub(crate) fn write_scratch(shared: &SharedState, frame: &mut Frame) -> Result<bool, StoreError> {
    loop {
        let next = shared.hot().next_spilling();
        let Some(queue) = next else { return Ok(true) };
        if !write_queue(shared, queue, frame)? {
            return Ok(false);
        }
    }
}

fn write_queue(shared: &SharedState, id: QueueId, frame: &mut Frame) -> Result<bool, StoreError> {
    frame.clear(0);
    let opened = shared.scratch.open_beside(&*shared.media);
    let draft = {
        let hot = shared.hot();
        hot.queues.get(&id).and_then(|queue| Draft::new(queue, frame, &shared.scratch))
    };
    if let Some(mut draft) = draft {
        let is_missing = opened.is_err();
        let written = opened.and_then(|()| draft.write(frame, &shared.scratch));
        if let Err(error) = written {
            shared.scratch.give_back(&mut draft.taken);
            frame.clear(0);
            if is_no_space(&error) {
                return Ok(false);
            }
            if is_missing {
                warn_missing(shared, &error);
                return Ok(false);
            }
            return Err(StoreError::io("write its scratch file")(error));
        }
        add(&shared.counters.scratch_bytes, frame.len() as u64);
        shared.hot().spilled(id, Some(draft.extents));
    } else {
        shared.hot().spilled(id, None);
    }
    frame.clear(0);
    Ok(true)
}

/// Warns once that the file cannot be created. Messages then wait in memory, as on a full disk.
fn warn_missing(shared: &SharedState, error: &io::Error) {
    if !shared.scratch.is_stuck() {
        tracing::warn!(
            %error,
            "messages for slow consumers find no room in memory, and no file for them can be created in the \
             store's folder: until it can, new messages are rejected. Let the gateway's user write to that \
             folder (store.data_dir)"
        );
    }
}

impl Draft {
    /// Puts the queue's messages into `frame`; `None`: all are settled.
    fn new(queue: &HotQueue, frame: &mut Frame, scratch: &ScratchFile) -> Option<Self> {
        let mut extents = queue.extents.as_ref()?.continued();
        let from = extents.end();
        let mut taken = Vec::new();
        for (entry, seq) in queue.entries.iter().zip(queue.hot_first..) {
            let Some(message) = &entry.message else { continue };
            let before = frame.len();
            let head_at = frame.buffer.len();
            frame.buffer.extend_from_slice(&[0; 8]);
            frame.buffer.extend_from_slice(&seq.to_le_bytes());
            entry.options.encode(&mut frame.buffer);
            let mut body = None;
            if message.payload().len() < BODY_BYTES_MIN {
                message.encode(&mut frame.buffer);
            } else {
                message.encode_head(&mut frame.buffer);
                body = Some(message.payload_shared());
            }
            let mut crc = crc32c::crc32c(&frame.buffer[head_at + 8..]);
            if let Some(body) = body {
                crc = crc32c::crc32c_append(crc, &body);
                frame.push_body(body);
            }
            let len = frame.len() - before;
            let rest = u32::try_from(len - HEAD_BYTES).expect("a packet is shorter than 4 GiB");
            frame.buffer[head_at..head_at + 4].copy_from_slice(&rest.to_le_bytes());
            frame.buffer[head_at + 4..head_at + 8].copy_from_slice(&crc.to_le_bytes());
            extents.append(seq, len as u64, || {
                let place = scratch.take();
                taken.push(place);
                place
            });
        }
        (extents.end() > from).then_some(Self { extents, from, taken })
    }

    fn write(&self, frame: &Frame, scratch: &ScratchFile) -> io::Result<()> {
        if self.taken.contains(&NOWHERE) {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        let mut at = self.from;
        frame.write_out(|mut run| {
            while !run.is_empty() {
                let (place, room) = self.extents.place(at).ok_or(io::ErrorKind::InvalidInput)?;
                let (now, rest) = run.split_at(run.len().min(usize::try_from(room).unwrap_or(usize::MAX)));
                scratch.write_at(place, now)?;
                at += now.len() as u64;
                run = rest;
            }
            Ok::<(), io::Error>(())
        })?;
        assert!(at == self.extents.end(), "the extents are as long as what is written");
        Ok(())
    }
}
