//! A TCP proxy that can be cut: the network between a gateway and its upstream.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

/// Sees the bytes of one direction of a connection before they are passed on.
pub type Witness = Box<dyn FnMut(&[u8]) + Send>;

/// Makes two witnesses for each connection: one for what goes to the target, and one for what comes back.
struct Witnesses(Box<dyn Fn() -> [Witness; 2] + Send + Sync>);

impl std::fmt::Debug for Witnesses {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Witnesses")
    }
}

/// Forwards every connection to a target while it is not cut.
#[derive(Debug)]
pub struct Proxy {
    address: SocketAddr,
    shared: Arc<Shared>,
    acceptor: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct Shared {
    target: SocketAddr,
    witnesses: Witnesses,
    cut: AtomicBool,
    joined: AtomicUsize,
    swallows: AtomicBool,
    /// Bytes that are still passed on.
    left: AtomicUsize,
    over: AtomicBool,
    open: Mutex<Vec<TcpStream>>,
}

impl Proxy {
    /// Listens on a free port.
    pub fn to(target: SocketAddr) -> io::Result<Self> {
        Self::watched(target, || [Box::new(|_| {}), Box::new(|_| {})])
    }

    /// The same with witnesses for each connection.
    pub fn watched(
        target: SocketAddr,
        witnesses: impl Fn() -> [Witness; 2] + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let witnesses = Witnesses(Box::new(witnesses));
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let address = listener.local_addr()?;
        let [cut, swallows, over] = [const { AtomicBool::new(false) }; 3];
        let left = AtomicUsize::new(usize::MAX);
        let open = Mutex::new(Vec::new());
        let joined = AtomicUsize::new(0);
        let shared = Arc::new(Shared { target, witnesses, cut, joined, swallows, left, over, open });
        let acceptor = {
            let shared = Arc::clone(&shared);
            std::thread::spawn(move || shared.accept_all(&listener))
        };
        Ok(Self { address, shared, acceptor: Some(acceptor) })
    }

    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Connections that it has passed on, those that are over too.
    pub fn connections(&self) -> usize {
        self.shared.joined.load(Ordering::SeqCst)
    }

    /// Ends all connections and takes no new one. What was in flight in them is lost.
    pub fn cut(&self) {
        self.shared.cut.store(true, Ordering::SeqCst);
        self.shared.close_all();
    }

    /// Takes every connection and every byte, and passes nothing on: nobody is told that anything is wrong.
    pub fn swallow(&self) {
        self.shared.swallows.store(true, Ordering::SeqCst);
    }

    /// The same once so many more bytes were passed on, in both directions together: in the middle of a
    /// packet.
    pub fn swallow_after(&self, bytes: usize) {
        self.shared.left.store(bytes, Ordering::SeqCst);
    }

    /// Forwards again. Connections of which something was swallowed end.
    pub fn mend(&self) {
        self.shared.cut.store(false, Ordering::SeqCst);
        let open = self.shared.open.lock().expect("no holder of this lock panics");
        self.shared.left.store(usize::MAX, Ordering::SeqCst);
        drop(open);
        if self.shared.swallows.swap(false, Ordering::SeqCst) {
            self.shared.close_all();
        }
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.over.store(true, Ordering::SeqCst);
        self.shared.close_all();
        // The acceptor waits in accept(); a connection wakes it.
        drop(TcpStream::connect(self.address));
        if let Some(acceptor) = self.acceptor.take() {
            drop(acceptor.join());
        }
    }
}

impl Shared {
    fn accept_all(self: &Arc<Self>, listener: &TcpListener) {
        for client in listener.incoming() {
            if self.over.load(Ordering::SeqCst) {
                return;
            }
            let Ok(client) = client else { continue };
            if self.cut.load(Ordering::SeqCst) {
                continue;
            }
            if self.swallows.load(Ordering::SeqCst) {
                self.open.lock().expect("no holder of this lock panics").push(client);
                continue;
            }
            if let Ok(server) = TcpStream::connect(self.target) {
                self.joined.fetch_add(1, Ordering::SeqCst);
                drop(self.join(client, server));
            }
        }
    }

    fn join(self: &Arc<Self>, client: TcpStream, server: TcpStream) -> io::Result<()> {
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        {
            let mut open = self.open.lock().expect("no holder of this lock panics");
            open.extend([client.try_clone()?, server.try_clone()?]);
        }
        // A cut between the check and the registration must not leave a connection behind.
        if self.cut.load(Ordering::SeqCst) {
            self.close_all();
        }
        let from_client = client.try_clone()?;
        let from_server = server.try_clone()?;
        let up = Arc::clone(self);
        let down = Arc::clone(self);
        let [there, back] = (self.witnesses.0)();
        std::thread::spawn(move || up.pump(from_client, server, there));
        std::thread::spawn(move || down.pump(from_server, client, back));
        Ok(())
    }

    fn close_all(&self) {
        for stream in self.open.lock().expect("no holder of this lock panics").drain(..) {
            drop(stream.shutdown(Shutdown::Both));
        }
    }

    /// How many of so many bytes are passed on.
    fn let_through(&self, bytes: usize) -> usize {
        let left = |left| (left != usize::MAX).then(|| usize::saturating_sub(left, bytes));
        self.left.fetch_update(Ordering::SeqCst, Ordering::SeqCst, left).map_or(bytes, |left| left.min(bytes))
    }

    fn pump(&self, mut from: TcpStream, mut to: TcpStream, mut witness: Witness) {
        let mut buffer = vec![0; 16 << 10];
        while let Ok(read @ 1..) = from.read(&mut buffer) {
            let passed = self.let_through(read);
            witness(&buffer[..passed]);
            if !self.swallows.load(Ordering::SeqCst) && to.write_all(&buffer[..passed]).is_err() {
                break;
            }
            if passed < read {
                // Unless the proxy was mended meanwhile.
                let _open = self.open.lock().expect("no holder of this lock panics");
                self.swallows.fetch_or(self.left.load(Ordering::SeqCst) != usize::MAX, Ordering::SeqCst);
            }
        }
        drop(to.shutdown(Shutdown::Both));
        drop(from.shutdown(Shutdown::Both));
    }
}
