use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose,
    GeneralSubtree, IsCa, KeyPair, NameConstraints, date_time_ymd,
};

use super::*;

type Certified = CertifiedIssuer<'static, KeyPair>;
type Change = fn(&mut CertificateParams);

fn params(subject: &str, change: Change) -> CertificateParams {
    let mut params = CertificateParams::new(["db".to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, subject);
    // As from `openssl req -x509`.
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    change(&mut params);
    params
}

fn self_signed(change: Change) -> Certified {
    Certified::self_signed(params("root", change), KeyPair::generate().unwrap()).unwrap()
}

fn issued(issuer: &Certified, change: Change) -> Certified {
    let key = KeyPair::generate().unwrap();
    Certified::signed_by(params("db", change), key, issuer).unwrap()
}

fn outcome(trusted: &Certified, leaf: &Certified, name: &str) -> String {
    let mut roots = RootCertStore::empty();
    roots.add(trusted.der().clone()).unwrap();
    let name = name.try_into().unwrap();
    match verify(&roots, leaf.der(), &[], &name, UnixTime::now()) {
        Ok(()) => "accepted".to_owned(),
        Err(error) => {
            let wrapped = std::io::Error::other(error);
            Rejection::find(&wrapped).unwrap().to_string()
        }
    }
}

#[test]
fn a_trusted_certificate_is_accepted_within_its_names_validity_and_usage() {
    let cases: [(Change, &str, &str); 10] = [
        (|_| {}, "db", "accepted"),
        (|p| p.is_ca = IsCa::NoCa, "db", "accepted"),
        (|_| {}, "web", "subjectAltName=DNS:web"),
        (|_| {}, "10.0.0.1", "subjectAltName=IP:10.0.0.1"),
        (|p| p.subject_alt_names.clear(), "db", "the common name"),
        (|p| p.not_after = date_time_ymd(2000, 1, 1), "db", "expired"),
        (|p| p.not_before = date_time_ymd(3000, 1, 1), "db", "clock"),
        (
            |p| p.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth],
            "db",
            "extendedKeyUsage=serverAuth",
        ),
        (
            |p| p.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth],
            "db",
            "accepted",
        ),
        (
            |p| {
                p.name_constraints = Some(NameConstraints {
                    permitted_subtrees: vec![GeneralSubtree::DnsName("other".to_owned())],
                    excluded_subtrees: Vec::new(),
                });
            },
            "db",
            "invalid peer certificate",
        ),
    ];
    for (change, name, expected) in cases {
        let certificate = self_signed(change);
        let found = outcome(&certificate, &certificate, name);
        assert!(found.contains(expected), "{expected}: {found}");
    }
}

#[test]
fn other_certificates_must_chain_to_a_trusted_one() {
    // They have the same subject and different keys.
    let [ca, other] = [(); 2].map(|()| self_signed(|_| {}));
    let server = issued(&ca, |p| p.is_ca = IsCa::NoCa);
    let marked_as_ca = issued(&ca, |_| {});
    for (trusted, leaf, expected) in [
        (&ca, &server, "accepted"),
        (&server, &server, "accepted"),
        (&other, &server, "add the CA that issued it"),
        (&marked_as_ca, &server, "UnknownIssuer; add the CA"),
        (&other, &ca, "it is self-signed"),
        (&ca, &marked_as_ca, "CA:FALSE"),
    ] {
        let found = outcome(trusted, leaf, "db");
        assert!(found.contains(expected), "{expected}: {found}");
    }
}
