//! The command that signs a certificate again, for all advice. It is the recipe of
//! `docs/legacy-certificates.md`.
//!
//! It signs the old request, so the subject stays, from which a broker may take the user name. It writes a
//! new file, because OpenSSL empties its output before it reads the key of the CA.

/// What sets off a command in advice: it has an indented line of its own.
const COMMAND_START: &str = "\n  ";

/// The side of a TLS connection that presents a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsSide {
    /// A listener or a central broker.
    Server,
    /// A device or a bridge.
    Client,
}

/// The command that makes a certificate of version 3 from the request of an older one.
pub fn command(side: TlsSide) -> String {
    let extension = match side {
        TlsSide::Server => "subjectAltName=DNS:HOST",
        TlsSide::Client => "basicConstraints=CA:FALSE",
    };
    format!(
        "echo {extension} >v3.ext && openssl x509 -req -in CSRFILE -CA ca.crt -CAkey ca.key -CAcreateserial \
         -days 825 -extfile v3.ext -out NEWFILE"
    )
}

/// `sentence`, and below it the [`command`].
pub fn advice(sentence: &str, side: TlsSide) -> String {
    let hint = match side {
        TlsSide::Server => ". HOST is the name that its peers connect to; for an address, write IP for DNS",
        TlsSide::Client => "",
    };
    format!("{sentence}{hint}:{COMMAND_START}{}", command(side))
}

/// A text that may end with [`advice`], for the log, where an event is one line.
pub fn in_one_line(text: &str) -> String {
    text.replace(COMMAND_START, " ")
}
