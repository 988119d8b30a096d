//! The TCP listener of the web UI, with or without TLS.
//!
//! The handshake is part of the first read, so a slow peer delays no other and the bounds of `guard` apply to
//! it. A plain request to a TLS port is redirected to `https://`.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::{fmt, io};

use axum::extract::connect_info::Connected;
use axum::extract::{ConnectInfo, Request};
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use axum::serve::{IncomingStream, Listener};
use rustls::ServerConfig;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::server::TlsStream;
use tokio_rustls::{Accept, TlsAcceptor};

use super::guard::CappedListener;

/// The first byte of a TLS connection: the record type of a handshake.
const HANDSHAKE: u8 = 0x16;

/// The source of the TLS configuration. It is read for each connection, because certificates are renewed.
pub trait CertificateSource: fmt::Debug + Send + Sync {
    /// The configuration in force.
    fn current(&self) -> Arc<ServerConfig>;
}

/// A TCP address, with a certificate or without.
#[derive(Debug)]
pub(crate) struct HttpListener {
    pub listener: TcpListener,
    pub certificate: Option<Arc<dyn CertificateSource>>,
}

/// Where a request comes from.
#[derive(Clone, Debug)]
pub struct HttpPeer {
    /// The peer's address.
    pub address: SocketAddr,
    /// Whether the listener serves TLS.
    pub is_secure: bool,
    /// Whether the peer speaks plain HTTP to a TLS listener.
    is_plain: Arc<AtomicBool>,
}

impl HttpPeer {
    /// The peer of a request; `None` on the Unix socket.
    pub fn of(request: &Request) -> Option<&Self> {
        request.extensions().get::<ConnectInfo<Self>>().map(|ConnectInfo(peer)| peer)
    }

    #[cfg(test)]
    pub(crate) fn at(address: SocketAddr) -> Self {
        Self { address, is_secure: false, is_plain: Arc::default() }
    }

    /// The peer's IP address, with an IPv4-mapped one as IPv4.
    pub fn host(&self) -> std::net::IpAddr {
        self.address.ip().to_canonical()
    }

    /// Whether the peer is on this machine.
    pub(crate) fn is_local(&self) -> bool {
        self.address.ip().to_canonical().is_loopback()
    }
}

impl Connected<IncomingStream<'_, CappedListener<HttpListener>>> for HttpPeer {
    fn connect_info(stream: IncomingStream<'_, CappedListener<HttpListener>>) -> Self {
        stream.remote_addr().clone()
    }
}

impl Listener for HttpListener {
    type Io = HttpStream;
    type Addr = HttpPeer;

    async fn accept(&mut self) -> (HttpStream, HttpPeer) {
        let (stream, address) = Listener::accept(&mut self.listener).await;
        let is_plain = Arc::<AtomicBool>::default();
        let peer =
            HttpPeer { address, is_secure: self.certificate.is_some(), is_plain: Arc::clone(&is_plain) };
        let stream = match &self.certificate {
            Some(certificate) => HttpStream::Undetected(stream, certificate.current(), is_plain),
            None => HttpStream::Plain(stream),
        };
        (stream, peer)
    }

    fn local_addr(&self) -> io::Result<HttpPeer> {
        let address = self.listener.local_addr()?;
        Ok(HttpPeer { address, is_secure: self.certificate.is_some(), is_plain: Arc::default() })
    }
}

pub(crate) enum HttpStream {
    Plain(TcpStream),
    /// Waits for the first byte, which shows whether the peer uses TLS.
    Undetected(TcpStream, Arc<ServerConfig>, Arc<AtomicBool>),
    /// The TLS handshake is in progress.
    Handshaking(Box<Accept<TcpStream>>),
    Secure(Box<TlsStream<TcpStream>>),
    /// The handshake has failed.
    Failed,
}

impl HttpStream {
    /// Drives the detection of TLS and the handshake, until the stream is `Plain` or `Secure`.
    fn poll_established(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            *self = match std::mem::replace(self, Self::Failed) {
                Self::Undetected(stream, config, is_plain) => {
                    let mut first = [0];
                    match stream.poll_peek(context, &mut ReadBuf::new(&mut first)) {
                        Poll::Ready(Ok(1)) if first == [HANDSHAKE] => {
                            Self::Handshaking(Box::new(TlsAcceptor::from(config).accept(stream)))
                        }
                        Poll::Ready(Ok(_)) => {
                            is_plain.store(true, Ordering::Relaxed);
                            Self::Plain(stream)
                        }
                        Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                        Poll::Pending => {
                            *self = Self::Undetected(stream, config, is_plain);
                            return Poll::Pending;
                        }
                    }
                }
                Self::Handshaking(mut accept) => match Pin::new(&mut *accept).poll(context) {
                    Poll::Ready(Ok(stream)) => Self::Secure(Box::new(stream)),
                    Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                    Poll::Pending => {
                        *self = Self::Handshaking(accept);
                        return Poll::Pending;
                    }
                },
                Self::Failed => return Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
                established @ (Self::Plain(_) | Self::Secure(_)) => {
                    *self = established;
                    return Poll::Ready(Ok(()));
                }
            };
        }
    }
}

impl AsyncRead for HttpStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_established(context))?;
        match &mut *self {
            Self::Plain(stream) => Pin::new(stream).poll_read(context, buffer),
            Self::Secure(stream) => Pin::new(&mut **stream).poll_read(context, buffer),
            _ => Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
        }
    }
}

impl AsyncWrite for HttpStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_established(context))?;
        match &mut *self {
            Self::Plain(stream) => Pin::new(stream).poll_write(context, bytes),
            Self::Secure(stream) => Pin::new(&mut **stream).poll_write(context, bytes),
            _ => Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            Self::Plain(stream) => Pin::new(stream).poll_flush(context),
            Self::Secure(stream) => Pin::new(&mut **stream).poll_flush(context),
            // There is nothing to flush before the stream is established.
            _ => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            Self::Plain(stream) | Self::Undetected(stream, ..) => Pin::new(stream).poll_shutdown(context),
            Self::Secure(stream) => Pin::new(&mut **stream).poll_shutdown(context),
            Self::Handshaking(_) | Self::Failed => Poll::Ready(Ok(())),
        }
    }
}

/// Redirects plain requests on a TLS port to `https://`.
pub(crate) async fn redirect_to_tls(request: Request, next: Next) -> Response {
    if !HttpPeer::of(&request).is_some_and(|peer| peer.is_plain.load(Ordering::Relaxed)) {
        return next.run(request).await;
    }
    let host = request.headers().get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    match HeaderValue::from_str(&format!("https://{host}{}", request.uri().path())) {
        Ok(place) if !host.is_empty() => {
            (StatusCode::TEMPORARY_REDIRECT, [(header::LOCATION, place)]).into_response()
        }
        _ => StatusCode::BAD_REQUEST.into_response(),
    }
}
