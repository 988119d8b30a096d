//! Right and wrong certificates, with their verdicts under `legacy_certificates`. A wrong one has a single
//! fault. The black-box tests show the same ones to Mosquitto and to the program.

use rustls::pki_types::alg_id::{ECDSA_SHA256, ECDSA_SHA384, ECDSA_SHA512};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer};

use super::pki::{CA, Extension, FUTURE, Issued, LOCALHOST, NO_CA, PAST, PRESENT, Request, request};

const SIGNS_DATA: Extension = Extension(b"\x55\x1d\x0f", b"\x03\x02\x07\x80");
const SIGNS_CERTIFICATES: Extension = Extension(SIGNS_DATA.0, b"\x03\x02\x02\x04");
const SIGNS_CRLS: Extension = Extension(SIGNS_DATA.0, b"\x03\x02\x01\x02");
const LAST_CA: Extension = Extension(CA.0, b"\x30\x06\x01\x01\xff\x02\x01\0");
const MALFORMED_USAGE: Extension = Extension(SIGNS_DATA.0, b"\x05\0");
pub const FOR_SERVERS: Extension =
    Extension(b"\x55\x1d\x25", b"\x30\x0a\x06\x08\x2b\x06\x01\x05\x05\x07\x03\x01");
const FOR_MAIL: Extension = Extension(FOR_SERVERS.0, b"\x30\x0a\x06\x08\x2b\x06\x01\x05\x05\x07\x03\x04");
const NETSCAPE_SERVER: Extension = Extension(b"\x60\x86\x48\x01\x86\xf8\x42\x01\x01", b"\x03\x02\x06\x40");
const NETSCAPE_MAIL: Extension = Extension(NETSCAPE_SERVER.0, b"\x03\x02\x01\x22");
/// Name constraints that permit only subjects below `O=x`.
const OTHER_NAMES: Extension = Extension(
    b"\x55\x1d\x1e",
    b"\x30\x14\xa0\x12\x30\x10\xa4\x0e\x30\x0c\x31\x0a\x30\x08\x06\x03\x55\x04\x0a\x0c\x01x",
);
const EXPLICIT_POLICY: Extension = Extension(b"\x55\x1d\x24", b"\x30\x03\x80\x01\0");
const KEY_ID: Extension = Extension(b"\x55\x1d\x0e", b"\x04\x01\x07");
const BY_SERIAL_9: Extension = Extension(b"\x55\x1d\x23", b"\x30\x03\x82\x01\x09");
const PUMP: Extension = Extension(LOCALHOST.0, b"\x30\x06\x82\x04pump");
pub const UNKNOWN: Extension = Extension(b"\x2a\x03\x04", b"\x05\0");
/// The issuing distribution point of a CRL that covers only CAs.
const ONLY_CAS: Extension =
    Extension(b"\x55\x1d\x1c", b"\x30\x11\xa0\x0c\xa0\x0a\x86\x08http://x\x82\x01\xff");

#[derive(Clone)]
pub struct Case {
    pub label: &'static str,
    pub own: Issued,
    /// What the peer sends after its own certificate.
    pub chain: Vec<CertificateDer<'static>>,
    pub trusted: Vec<CertificateDer<'static>>,
    pub crls: Vec<CertificateRevocationListDer<'static>>,
    /// The name of the error. `None`: the certificate is accepted.
    pub rejection: Option<&'static str>,
}

pub fn case(label: &'static str, own: &Issued, trusted: &[&Issued]) -> Case {
    let trusted = trusted.iter().map(|it| it.der.clone()).collect();
    Case { label, own: own.clone(), chain: Vec::new(), trusted, crls: Vec::new(), rejection: None }
}

impl Case {
    fn fails(self, rejection: &'static str) -> Self {
        Self { rejection: Some(rejection), ..self }
    }

    fn sending(self, issuer: &Issued) -> Self {
        Self { chain: vec![issuer.der.clone()], ..self }
    }

    pub fn crl(mut self, crl: CertificateRevocationListDer<'static>) -> Self {
        self.crls.push(crl);
        self
    }

    fn among(mut self, count: usize, other: &Request) -> Self {
        self.trusted.extend((0..count).map(|n| other.named(&format!("other {n}")).self_signed().der));
        self
    }
}

/// Certificates of version 1 for `localhost`, which a device or a server may show.
pub fn of_both() -> Vec<Case> {
    let root = request("CA").with(CA);
    let ca = root.self_signed();
    let leaf = request("localhost");
    let own = leaf.by(&ca);
    let twin = request("CA").with(CA).self_signed();
    let p384 = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384).unwrap();
    let old = request("old").self_signed();
    let device = request("device").by(&ca);
    let middle = request("middle").with(CA).by(&ca);
    let signed = |label, leaf: Request| case(label, &leaf.by(&ca), &[&ca]);
    let below = |label, root: Request| case(label, &leaf.by(&root.self_signed()), &[&root.self_signed()]);
    vec![
        case("version 1", &own, &[&ca]),
        case("its root sent along", &own, &[&ca]).sending(&ca),
        case("a renewed root behind the old one", &own, &[&root.during(PAST).self_signed(), &ca]),
        case("eight roots", &own, &[&ca]).among(7, &twin.request),
        case("many listed devices", &own, &[&ca]).among(9, &request("").with(NO_CA)),
        signed("a P-384 key", Request { key: p384.into(), ..leaf.clone() }),
        below("a root of another algorithm", Request { algorithms: [ECDSA_SHA512; 2], ..root.clone() }),
        below("a root of version 1", request("CA")),
        below("a root with harmless extensions", root.with_critical(SIGNS_CERTIFICATES).with(UNKNOWN)),
        case("another root of the same name", &leaf.by(&twin), &[&ca]).sending(&twin).fails("NoRoot"),
        case("the root's key under another name", &own, &[&root.named("X").self_signed()]).fails("NoRoot"),
        case("self-signed", &leaf.self_signed(), &[&ca]).fails("NoRoot"),
        case("signed by a listed device", &leaf.by(&device), &[&ca, &device]).fails("NoRoot"),
        case("an intermediate without its root", &leaf.by(&middle), &[&middle]).fails("NoRoot"),
        below("a root that is no CA", request("CA").with(NO_CA)).fails("NoRoot"),
        below("an expired root", root.during(PAST)).fails("RootExpired"),
        below("a future root", root.during(FUTURE)).fails("RootNotValidYet"),
        below("a root that may not sign", root.with(SIGNS_DATA)).fails("RootLimited"),
        below("a root for mail", root.with(FOR_MAIL)).fails("RootLimited"),
        below("a root for other names", root.with(OTHER_NAMES)).fails("RootLimited"),
        below("a root with an unknown critical extension", root.with_critical(UNKNOWN)).fails("RootLimited"),
        below("the subject of its root", root.named("LOCALHOST")).fails("IssuersName"),
        signed("expired", leaf.during(PAST)).fails("ExpiredContext"),
        signed("not valid yet", leaf.during(FUTURE)).fails("NotValidYetContext"),
        signed("two algorithms", Request { algorithms: [ECDSA_SHA384, ECDSA_SHA256], ..leaf.clone() })
            .fails("Content"),
        signed("a false algorithm", Request { algorithms: [ECDSA_SHA384; 2], ..leaf.clone() })
            .fails("NoRoot"),
        signed("an unsupported algorithm", Request { algorithms: [ECDSA_SHA512; 2], ..leaf.clone() })
            .fails("Algorithm"),
        case("version 3, an unknown root of version 1", &leaf.with(NO_CA).by(&old), &[&ca])
            .sending(&old)
            .fails("UnknownIssuer"),
        case("a wrong key", &own.with_wrong_key(), &[&ca]).fails("BadSignature"),
    ]
}

/// As [`of_both`], but Mosquitto may accept them.
pub fn stricter() -> Vec<Case> {
    let root = request("CA").with(CA);
    let ca = root.self_signed();
    let leaf = request("localhost");
    let own = leaf.by(&ca);
    let middle = request("middle").with(CA).by(&ca);
    let namesake = request("CA").by(&ca);
    let unverifiable = Request { algorithms: [ECDSA_SHA512; 2], ..middle.request.clone() }.by(&ca);
    let limited = |label, it| case(label, &own, &[&root.with(it).self_signed()]).fails("RootLimited");
    let odd = |label, leaf: Request| case(label, &leaf.by(&ca), &[&ca]).fails("Content");
    vec![
        case("nine roots", &own, &[&ca]).among(8, &request("").with(CA).with(FOR_MAIL)).fails("Bundle"),
        case("below an intermediate", &leaf.by(&middle), &[&ca, &middle]).sending(&middle).fails("NoRoot"),
        case("below an intermediate of another algorithm", &leaf.by(&middle), &[&ca, &unverifiable])
            .fails("NoRoot"),
        case("below a listed device with its root's name", &leaf.by(&namesake), &[&ca, &namesake])
            .fails("NoRoot"),
        limited("a root with policy constraints", EXPLICIT_POLICY),
        limited("a root with Netscape's type for mail", NETSCAPE_MAIL),
        limited("a root with a malformed extension", MALFORMED_USAGE),
        odd("version 2", Request { version: 2, ..leaf.clone() }),
        odd("version 1 with an extension", Request { version: 1, ..leaf.with(NO_CA) }),
    ]
}

pub fn of_devices() -> Vec<Case> {
    let ca = request("CA").with(CA).self_signed();
    let own = request("pump").numbered(&[0, 0x80]).by(&ca);
    let other = request("valve").numbered(&[2]).by(&ca);
    let twin = request("CA").with(CA).self_signed();
    let renamed = ca.request.named("X").self_signed();
    let without_crls = ca.request.with(SIGNS_CERTIFICATES).self_signed();
    let modern = own.request.with(NO_CA).by(&ca);
    let checked = |label, crl| case(label, &own, &[&ca]).crl(crl);
    let unknown = "UnknownRevocationStatus";
    vec![
        checked("another one is revoked", ca.crl(PRESENT, &[&other])),
        checked("revoked", ca.crl(PRESENT, &[&other, &own])).fails("Revoked"),
        checked("an outdated CRL", ca.crl(PAST, &[])).fails("CrlOutdated"),
        checked("a CRL by another key", twin.crl(PRESENT, &[])).fails(unknown),
        checked("a CRL in another name", renamed.crl(PRESENT, &[])).fails(unknown),
        checked("a partial CRL", ca.crl_with(Some(ONLY_CAS), PRESENT, &[])).fails(unknown),
        case("a root that may sign no CRL", &own, &[&without_crls]).crl(ca.crl(PRESENT, &[])).fails(unknown),
        case("version 3, for servers", &own.request.with(FOR_SERVERS).by(&ca), &[&ca])
            .fails("InvalidPurpose"),
        case("version 3, a wrong key", &modern.with_wrong_key(), &[&ca]).fails("BadSignature"),
    ]
}

/// Devices of version 3, and a CA file with an entry marked `CA:false`.
pub fn of_listed_devices() -> Vec<Case> {
    let ca = request("CA").with(CA).self_signed();
    let pump = request("pump").with(NO_CA).self_signed();
    let expired = pump.request.during(PAST).self_signed();
    let valve = request("valve").with(NO_CA);
    let issued = valve.by(&ca);
    let middle = request("middle").with(CA).by(&pump);
    let old_ca = request("old").self_signed();
    let no_ca = "SignerIsNoCa";
    vec![
        case("listed alone", &pump, &[&pump]),
        case("listed beside a CA", &pump, &[&ca, &pump]),
        case("signed by that CA", &issued, &[&ca, &pump]),
        case("signed by a CA without extensions", &valve.by(&old_ca), &[&old_ca, &pump]),
        case("signed by the only entry", &valve.by(&pump), &[&pump]).fails(no_ca),
        case("signed by the entry beside a CA", &valve.by(&pump), &[&ca, &pump]).fails(no_ca),
        case("by way of an intermediate", &valve.by(&middle), &[&ca, &pump]).sending(&middle).fails(no_ca),
        case("its own with a new name", &pump.request.with(LOCALHOST).self_signed(), &[&pump]).fails(no_ca),
        case("listed and expired", &expired, &[&expired]).fails("ExpiredContext"),
        case("listed without its CA", &issued, &[&issued]).fails("UnknownIssuer"),
        case("listed and revoked", &issued, &[&ca, &issued])
            .crl(ca.crl(PRESENT, &[&issued]))
            .fails("Revoked"),
    ]
}

/// Devices with a self-signed certificate. `openssl req -x509` marks it as a CA.
pub fn of_self_signed_devices() -> Vec<Case> {
    let ca = request("CA").with(CA).self_signed();
    let plain = request("pump").with(CA);
    let pump = plain.self_signed();
    let old = request("pump").self_signed();
    let listed = |label, own: Request| {
        let own = own.self_signed();
        case(label, &own, &[&ca, &own])
    };
    let with_crl = |label, crl| case(label, &pump, &[&ca, &pump]).crl(crl);
    let marked = "CaUsedAsEndEntity";
    vec![
        listed("marked as a CA", plain.clone()),
        listed("version 1", old.request.clone()),
        listed("version 1 among many roots", old.request.clone()).among(9, &request("")),
        listed("signed by another algorithm", Request { algorithms: [ECDSA_SHA512; 2], ..plain.clone() }),
        with_crl("with a CRL of its own", pump.crl(PRESENT, &[])),
        case("not listed", &pump, &[&ca]).fails(marked),
        case("renewed with its key", &plain.numbered(&[2]).self_signed(), &[&pump]).fails(marked),
        case("without its key", &pump.with_wrong_key(), &[&pump]).fails("BadSignature"),
        listed("expired", plain.during(PAST)).fails("ExpiredContext"),
        listed("not valid yet", plain.during(FUTURE)).fails("NotValidYetContext"),
        listed("for servers", plain.with(FOR_SERVERS)).fails("InvalidPurpose"),
        with_crl("revoked by itself", pump.crl(PRESENT, &[&pump])).fails("Revoked"),
        with_crl("without a CRL of its own", ca.crl(PRESENT, &[])).fails("UnknownRevocationStatus"),
        case("version 1, an outdated CRL", &old, &[&old]).crl(old.crl(PAST, &[])).fails("CrlOutdated"),
    ]
}

/// Devices of version 3 that an entry of the CA file has signed. A listener admits them all, and `rejection`
/// says why Mosquitto does not.
pub fn of_signers() -> Vec<Case> {
    let root = request("root").with(CA);
    let ca = root.self_signed();
    let middle = request("middle").with(CA);
    let issuing = middle.by(&ca);
    let lower = request("lower").with(CA).by(&issuing);
    let pump = request("pump").with(NO_CA);
    let alone = |label, root: Request| case(label, &pump.by(&root.self_signed()), &[&root.self_signed()]);
    let below = |label, middle: Request| case(label, &pump.by(&middle.by(&ca)), &[&ca, &middle.by(&ca)]);
    let above = |label, root: Request| case(label, &pump.by(&issuing), &[&issuing, &root.self_signed()]);
    let last_root = Request { extensions: Vec::new(), ..root.clone() }.with(LAST_CA);
    vec![
        alone("a root", root.clone()),
        alone("a root of version 1", request("root")),
        alone("a root with only a key usage", request("root").with(SIGNS_CERTIFICATES)),
        case("a whole chain", &pump.by(&lower), &[&lower, &issuing, &ca]),
        case("a renewed root", &pump.by(&ca), &[&root.during(PAST).self_signed(), &ca]),
        case("a cross-signed root", &pump.by(&ca), &[&ca, &root.by(&request("elder").self_signed())]),
        case("an intermediate alone", &pump.by(&issuing), &[&issuing]).fails("NoRoot"),
        alone("a root without a mark", request("root").with(KEY_ID)).fails("NoCa"),
        alone("a root for servers", root.with(FOR_SERVERS)).fails("Purpose"),
        below("an unknown critical extension", middle.with_critical(UNKNOWN)).fails("Extension"),
        above("below an expired root", root.during(PAST)).fails("Above"),
        above("below a root for other names", root.with(OTHER_NAMES)).fails("Above"),
        above("below a root that allows no intermediate", last_root).fails("Above"),
    ]
}

/// Devices of version 3, and a CA file with one CA that has expired.
pub fn of_expired_cas() -> Vec<Case> {
    let root = request("root").with(CA);
    let ca = root.self_signed();
    let old_root = root.during(PAST).self_signed();
    let former = request("former").with(CA).during(PAST).by(&ca);
    let present = request("present").with(CA).by(&ca);
    let pump = request("pump").with(NO_CA);
    let listed = pump.self_signed();
    let expired = "SignerHasExpired";
    vec![
        case("an expired root", &pump.by(&old_root), &[&old_root]).fails(expired),
        case("a sent CA below an expired root", &pump.by(&present), &[&old_root])
            .sending(&present)
            .fails(expired),
        case("an expired intermediate", &pump.by(&former), &[&ca, &former]).fails(expired),
        case("sent and listed", &pump.by(&former), &[&ca, &former]).sending(&former).fails(expired),
        case("a valid intermediate beside it", &pump.by(&present), &[&ca, &former, &present]),
        case("the root above it", &pump.by(&ca), &[&ca, &former]),
        case("a listed device beside it", &listed, &[&ca, &former, &listed]),
    ]
}

/// Devices of version 3, and a CA file with a root for clients and one entry that signs no login by itself.
pub fn of_outsiders() -> Vec<Case> {
    let ca = request("root").with(CA).self_signed();
    let middle = request("middle").with(CA);
    let seller = middle.by(&request("seller").with(CA).self_signed());
    let sent = request("sent").with(CA).by(&ca);
    let listed = middle.by(&sent);
    let no_signer = middle.with(SIGNS_DATA).by(&ca);
    let pump = request("pump").with(NO_CA);
    let bought = pump.by(&seller);
    let outside = "SignerIsOutside";
    let signed = |label, entry: Issued| case(label, &pump.by(&entry), &[&ca, &entry]).fails(outside);
    vec![
        case("signed by the root", &pump.by(&ca), &[&ca, &seller]),
        case("an entry completes the chain", &pump.by(&listed), &[&ca, &listed]).sending(&sent),
        signed("an intermediate without its root", seller.clone()),
        signed("a root for servers", request("web").with(CA).with(FOR_SERVERS).self_signed()),
        signed("a root without a mark", request("valve").with(KEY_ID).self_signed()),
        signed("a device of version 1", request("valve").by(&ca)),
        signed("an intermediate for servers", middle.with(FOR_SERVERS).by(&ca)),
        signed("an intermediate that may not sign", no_signer.clone()),
        case("sent, and may not sign", &pump.by(&no_signer), &[&ca, &seller])
            .sending(&no_signer)
            .fails(outside),
        case("listed beside its foreign CA", &bought, &[&ca, &seller, &bought]).fails(outside),
    ]
}

/// Certificates of a server that is expected to be `localhost`.
pub fn of_servers() -> Vec<Case> {
    let ca = request("CA").with(CA).self_signed();
    let leaf = request("localhost");
    let signed = |label, leaf: Request| case(label, &leaf.by(&ca), &[&ca]);
    let expired = ca.request.during(PAST).self_signed();
    vec![
        signed("a common name in capitals", leaf.named("LOCALHOST")),
        signed("version 3", leaf.with(KEY_ID)),
        signed(
            "a server's extensions",
            leaf.with(NO_CA).with(SIGNS_DATA).with(FOR_SERVERS).with(NETSCAPE_SERVER),
        ),
        signed("another name", leaf.named("localhost.example")).fails("OtherName"),
        signed("version 3, another name", leaf.named("pump").with(KEY_ID)).fails("OtherName"),
        signed("the name comes second", leaf.named("pump/localhost")).fails("OtherName"),
        signed("another alternative name", leaf.with(PUMP)).fails("NotValidForName"),
        signed("for mail", leaf.with(FOR_MAIL)).fails("InvalidPurpose"),
        signed("Netscape's type for mail", leaf.with(NETSCAPE_MAIL)).fails("Content"),
        signed("a key for CRLs", leaf.with(SIGNS_CRLS)).fails("Content"),
        signed("a malformed extension", leaf.with(Extension(NETSCAPE_SERVER.0, b"\x05\0"))).fails("Content"),
        signed("tied to another issue of its root", leaf.with(BY_SERIAL_9)).fails("NoRoot"),
        case("version 3, an expired root", &leaf.with(KEY_ID).by(&ca), &[&expired]).fails("RootExpired"),
    ]
}
