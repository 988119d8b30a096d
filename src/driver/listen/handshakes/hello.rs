//! Reads the fields of a ClientHello that rustls does not expose: the record size limit, and the cipher
//! suites of a handshake that fails. Also splits the server's response into records.
//!
//! Only the first record is read. Nothing is validated here: rustls gets the same bytes afterwards.

/// Type and length of a handshake message.
const MESSAGE_HEADER_BYTES: usize = 4;
/// Longest content of a record (RFC 8446, 5.1).
const RECORD_BYTES_MAX: usize = 1 << 14;
const HANDSHAKE: u8 = 22;
/// RFC 6066, 4.
const MAX_FRAGMENT_LENGTH: u16 = 1;
/// RFC 8449, 4.
const RECORD_SIZE_LIMIT: u16 = 28;

/// What a client offers in its ClientHello.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct ClientHelloFields {
    /// The offered cipher suites.
    pub suites: Vec<u16>,
    /// The longest record content that the client accepts, in bytes, if it has named a limit below 16 KiB.
    pub record_bytes_max: Option<usize>,
}

impl ClientHelloFields {
    /// Reads the first bytes of a connection. `None`: the first record is incomplete. Anything that is no
    /// ClientHello offers nothing.
    pub(crate) fn read(wire: &[u8]) -> Option<Self> {
        let mut hello = Self::default();
        if *wire.first()? == HANDSHAKE {
            let mut rest = wire.get(3..)?;
            let length = usize::from(take_number(&mut rest)?);
            if length <= RECORD_BYTES_MAX {
                // Read the fields of the first record, and ignore a truncation: a ClientHello may continue in a
                // second one.
                let _ = hello.read_fields(rest.get(..length)?);
            }
        }
        Some(hello)
    }

    fn read_fields(&mut self, message: &[u8]) -> Option<()> {
        // Skip the ClientHello's type and length, its version and its random bytes.
        let mut rest = message.get(4 + 2 + 32..)?;
        let _session_id = take_short(&mut rest)?;
        let mut suites = take_long(&mut rest)?;
        self.suites = std::iter::from_fn(|| take_number(&mut suites)).collect();
        let _compression_methods = take_short(&mut rest)?;
        let _extensions_length = take_number(&mut rest)?;
        loop {
            let bytes = match (take_number(&mut rest)?, take_long(&mut rest)?) {
                (MAX_FRAGMENT_LENGTH, [exponent @ 1..=4]) => 256 << exponent,
                (RECORD_SIZE_LIMIT, &[high, low]) => match usize::from(u16::from_be_bytes([high, low])) {
                    RECORD_BYTES_MAX.. => continue,
                    // Subtract one byte from the record size limit, which in TLS 1.3 includes the content type.
                    limit => limit.max(64) - 1,
                },
                _ => continue,
            };
            if self.record_bytes_max.is_none_or(|other| bytes < other) {
                self.record_bytes_max = Some(bytes);
            }
        }
    }
}

/// The response to a ClientHello, with each message of its first record in a record of its own, as OpenSSL
/// sends them. rustls puts them all into one, which a device with small buffers cannot hold. That record is
/// never encrypted.
pub(crate) fn one_record_per_message(flight: &[u8]) -> Vec<u8> {
    let split = || {
        let (head @ [HANDSHAKE, ..], mut rest) = flight.split_first_chunk::<3>()? else { return None };
        let mut messages = take_long(&mut rest)?;
        let mut out = Vec::new();
        while let Some(&[_, high, middle, low]) = messages.first_chunk() {
            let bytes = MESSAGE_HEADER_BYTES + u32::from_be_bytes([0, high, middle, low]) as usize;
            let length = u16::try_from(bytes).ok()?.to_be_bytes();
            out.extend([&head[..], &length, messages.split_off(..bytes)?].concat());
        }
        messages.is_empty().then(|| [&out, rest].concat())
    };
    split().unwrap_or_else(|| flight.to_vec())
}

fn take_number(input: &mut &[u8]) -> Option<u16> {
    let (number, rest) = input.split_first_chunk()?;
    *input = rest;
    Some(u16::from_be_bytes(*number))
}

/// Takes a field that is prefixed with a length of one byte.
fn take_short<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = *input.split_off_first()?;
    input.split_off(..usize::from(length))
}

/// Takes a field that is prefixed with a length of two bytes.
fn take_long<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = take_number(input)?;
    input.split_off(..usize::from(length))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(extensions: &[u8]) -> Vec<u8> {
        let long = |bytes: &[u8]| [&(bytes.len() as u16).to_be_bytes(), bytes].concat();
        let body = [&[3, 3][..], &[7; 32], &[0], &long(&[0xc0, 0x2f]), &[1, 0], &long(extensions)].concat();
        [&[HANDSHAKE, 3, 1][..], &long(&[&[1, 0][..], &long(&body)].concat())].concat()
    }

    #[test]
    fn the_smallest_record_size_that_a_hello_names_counts() {
        for (extensions, expected) in [
            (&[][..], None),
            (&[0, 23, 0, 0, 0, 1, 0, 1, 2], Some(1024)),
            (&[0, 1, 0, 1, 4, 0, 28, 0, 2, 2, 1], Some(512)),
            (&[0, 28, 0, 2, 0, 0], Some(63)),
            (&[0, 28, 0, 2, 0x40, 0], None),
            (&[0, 28, 0, 2, 0x40, 1], None),
            (&[0, 1, 0, 1, 5], None),
        ] {
            let hello = ClientHelloFields::read(&record(extensions));
            assert_eq!(hello, Some(ClientHelloFields { suites: vec![0xc02f], record_bytes_max: expected }));
        }
    }

    #[test]
    fn the_first_record_is_split_between_its_messages_and_nowhere_else() {
        let one = &[2, 0, 0, 1, 7][..];
        let two = &[14, 0, 0, 0][..];
        let behind = &[20, 3, 3, 0, 1, 1][..];
        let head = |length: u8| [HANDSHAKE, 3, 3, 0, length];
        let split = one_record_per_message(&[&head(9), one, two, behind].concat());
        assert_eq!(split, [&head(5), one, &head(4), two, behind].concat());
        for other in [&[][..], behind, &[&head(7), one, &two[..2]].concat(), &[&head(4), &one[..4]].concat()]
        {
            assert_eq!(one_record_per_message(other), other);
        }
    }

    #[test]
    fn only_an_incomplete_handshake_record_is_waited_for() {
        let whole = record(&[0, 1, 0, 1, 1]);
        for at in 0..whole.len() {
            assert_eq!(ClientHelloFields::read(&whole[..at]), None);
            let mut damaged = whole.clone();
            damaged[at] = 0xff;
            assert!(ClientHelloFields::read(&damaged).is_some() || at == 4, "byte {at}");
        }
        assert_eq!(ClientHelloFields::read(b"G"), Some(ClientHelloFields::default()));
    }
}
