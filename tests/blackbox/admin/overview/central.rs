//! A central broker for MQTT 5.0 that takes, refuses or ignores a message as its topic says.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// It is on 127.0.0.1 until it is dropped. A topic that ends with `/forbidden` is refused with 0x87, one with
/// `/quota` with 0x97, and one with `/ignored` gets no answer. The client `stranger` is not let in.
pub struct Central {
    pub address: SocketAddr,
    is_over: Arc<AtomicBool>,
}

impl Central {
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let central = Self { address: listener.local_addr().unwrap(), is_over: Arc::default() };
        let is_over = Arc::clone(&central.is_over);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten().take_while(|_| !is_over.load(Ordering::SeqCst)) {
                std::thread::spawn(move || serve(stream));
            }
        });
        central
    }
}

impl Drop for Central {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::SeqCst);
        drop(TcpStream::connect(self.address));
    }
}

/// Until the gateway closes the connection.
fn serve(mut stream: TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    loop {
        let (first, body) = packet(&mut stream)?;
        match first >> 4 {
            1 if body.windows(8).any(|part| part == b"stranger") => {
                stream.write_all(&[0x20, 3, 0, 0x86, 0])?
            }
            1 => stream.write_all(&[0x20, 3, 0, 0, 0])?,
            3 if first & 6 != 0 => {
                let (topic, id) = body[2..].split_at(usize::from(u16::from_be_bytes([body[0], body[1]])));
                let reason = match topic.rsplit(|byte| *byte == b'/').next() {
                    Some(b"ignored") => continue,
                    Some(b"forbidden") => 0x87,
                    Some(b"quota") => 0x97,
                    _ => 0,
                };
                stream.write_all(&[0x40, 3, id[0], id[1], reason])?;
            }
            12 => stream.write_all(&[0xd0, 0])?,
            _ => {}
        }
    }
}

fn packet(stream: &mut TcpStream) -> io::Result<(u8, Vec<u8>)> {
    let mut next = || {
        let mut byte = [0];
        stream.read_exact(&mut byte).map(|()| byte[0])
    };
    let first = next()?;
    let mut length = 0;
    for shift in [0, 7, 14, 21] {
        let byte = next()?;
        length |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            break;
        }
    }
    let mut body = vec![0; length];
    stream.read_exact(&mut body)?;
    Ok((first, body))
}
