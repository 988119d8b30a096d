//! What the status says before a CA in the gateway's files expires.

use std::time::{Duration, UNIX_EPOCH};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd};

use crate::harness::{GatewayOptions, PATIENCE, eventually, free_port};

type Signed = CertifiedIssuer<'static, KeyPair>;

fn certificate(name: &str, days_left: i64, issuer: Option<&Signed>) -> Signed {
    let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, name);
    let until = UNIX_EPOCH.elapsed().unwrap().as_secs().saturating_add_signed(days_left * 86_400);
    params.not_after = date_time_ymd(1970, 1, 1) + Duration::from_secs(until);
    let key = KeyPair::generate().unwrap();
    match issuer {
        Some(issuer) => Signed::signed_by(params, key, issuer).unwrap(),
        None => Signed::self_signed(params, key).unwrap(),
    }
}

#[test]
#[ignore = "slow"]
fn an_expiring_intermediate_or_last_trusted_ca_is_a_note_and_spare_ones_are_not() {
    let folder = tempfile::tempdir().unwrap();
    let write = |own_days, issuer_days, trusted_days: [i64; 2]| {
        let root = certificate("root", 999, None);
        let spare = certificate("cross-signed", 1, Some(&root));
        let issuer = certificate("issuing", issuer_days, Some(&spare));
        let own = certificate("gateway", own_days, Some(&issuer));
        let chain = [own.pem(), issuer.pem(), spare.pem(), own.key().serialize_pem()].concat();
        let trusted = trusted_days.map(|days| certificate("central", days, None).pem()).concat();
        for (name, text) in [("listener", &chain), ("bridge", &chain), ("ca", &trusted)] {
            std::fs::write(folder.path().join("next"), text).unwrap();
            std::fs::rename(folder.path().join("next"), folder.path().join(name)).unwrap();
        }
    };
    let at = folder.path().display();
    let url = format!("mqtts://127.0.0.1:{}", free_port());
    let config = format!(
        "[[listener]]\nurl = '{url}'\ncert_file = '{at}/listener'\nkey_file = '{at}/listener'\n\
         [[bridge]]\nname = 'dc'\nclient_id = 'gw'\nurl = 'mqtts://127.0.0.1:{}'\nca_file = '{at}/ca'\n\
         cert_file = '{at}/bridge'\nkey_file = '{at}/bridge'\nout = [{{ filter = 'a' }}]\n",
        free_port()
    );
    write(999, 2, [1, 2]);
    let gateway = GatewayOptions::new().listen(&url).config(&config).start();
    let shows = |expected: &[(&str, &str)]| {
        eventually("the expiry warnings", PATIENCE, || {
            let overview: serde_json::Value =
                serde_json::from_str(&gateway.get("/api/v1/overview").1).unwrap();
            let problems = overview["health"]["problems"].as_array().unwrap();
            let ends: Vec<_> = problems.iter().filter(|it| it["code"] == "certificate_ends").collect();
            let is_shown = |(severity, text): &(&str, &str)| {
                ends.iter().any(|it| it["severity"] == *severity && it["text"].to_string().contains(text))
            };
            let fits = ends.len() == expected.len() && expected.iter().all(is_shown);
            fits.then_some(()).ok_or(format!("{ends:?}"))
        });
    };
    let of_listener = ("info", "intermediate CA of the listener");
    let of_bridge = ("info", "intermediate CA of the bridge");
    shows(&[of_listener, of_bridge, ("info", "that the bridge dc trusts")]);
    write(3, 2, [999, 2]);
    shows(&[
        of_listener,
        of_bridge,
        ("warn", "certificate of the listener"),
        ("warn", "certificate of the bridge"),
    ]);
    write(999, -1, [-2, -1]);
    shows(&[]);
}
