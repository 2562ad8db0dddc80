//! Nodes with the operator's certificates. tests/system/hosts/own_certificate.sh has the cases that need host names.

use std::net::SocketAddr;
use std::ops::Range;
use std::time::{Duration, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, SanType};

use crate::admin::access::{GUARDED, bearer};
use crate::node::lost_disks::await_status;
use crate::node::secrets::create;
use crate::program::{change_config, keva, outcome, read, write};
use support::cluster::{Cluster, ClusterOptions};
use support::disks::stop;
use support::loopback::LoopbackAddress;
use support::preload::build_library;
use support::relay::Relays;

/// A validity period, in hours from now.
type Hours = Range<i64>;

const LONG: Hours = -2_000..2_000;
/// A name that the certificates of all nodes have.
const SHARED_NAME: &str = "keva.invalid";

fn pem(label: &str, der: &[u8]) -> String {
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", BASE64.encode(der))
}

fn parameters(name: &str, hours: Hours) -> CertificateParams {
    let now = UNIX_EPOCH.elapsed().expect("it is after 1970").as_secs();
    let time = |hour: i64| {
        rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(now.saturating_add_signed(3_600 * hour))
    };
    let mut parameters = CertificateParams::new(vec![name.to_owned()]).expect("a valid name");
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters.not_before = time(hours.start);
    parameters.not_after = time(hours.end);
    parameters
}

fn authority(name: &str, hours: Hours) -> (CertificateParams, KeyPair) {
    let mut parameters = parameters(name, hours);
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    (parameters, KeyPair::generate().expect("a key"))
}

/// A cluster, and the CA of its certificates. The CA's own certificate is in `ca.pem`.
struct Site {
    cluster: Cluster,
    root: Issuer<'static, KeyPair>,
}

impl Site {
    fn start(nodes: usize) -> Site {
        let cluster = create(&ClusterOptions::new(nodes).settings(GUARDED));
        let (root, key) = authority("root", LONG);
        let certificate = root.self_signed(&key).expect("the key can sign");
        write(cluster.directory().join("ca.pem"), pem("CERTIFICATE", certificate.der()));

        let mut site = Site { cluster, root: Issuer::new(root, key) };
        for node in 0..nodes {
            let files = format!("[access]\ncertificate_file = '{node}.pem'\nkey_file = '{node}.key'");
            change_config(&mut site.cluster, node, "[access]", &files);
            site.issue(node, LONG, LONG);
        }
        site.cluster.start_all();
        site.succeed("access add root --config-file changed0.toml --timeout 4m");
        site
    }

    /// Writes a node's key, its certificate and an intermediate certificate.
    fn issue(&self, node: usize, own_hours: Hours, intermediate_hours: Hours) {
        let (issuer, issuer_key) = authority("intermediate", intermediate_hours);
        let intermediate = issuer.signed_by(&issuer_key, &self.root).expect("the key can sign");
        let key = KeyPair::generate().expect("a key");
        let mut own = parameters(&self.cluster.ip().to_string(), own_hours);
        own.subject_alt_names.push(SanType::DnsName(SHARED_NAME.try_into().expect("a valid name")));
        let own = own.signed_by(&key, &Issuer::new(issuer, issuer_key)).expect("the key can sign");

        let chain = pem("CERTIFICATE", own.der()) + &pem("CERTIFICATE", intermediate.der());
        write(self.cluster.directory().join(format!("{node}.pem")), chain);
        write(self.cluster.directory().join(format!("{node}.key")), pem("PRIVATE KEY", &key.serialize_der()));
    }

    /// Restarts the last of three nodes with a new certificate, and waits until the others find it healthy.
    fn renew_last(&mut self, own_hours: Hours, intermediate_hours: Hours) {
        stop(&mut self.cluster, 2);
        self.cluster.wait_leader(&[0, 1]);
        self.issue(2, own_hours, intermediate_hours);
        self.cluster.start_node(2);
        self.succeed(&format!("status --strict --wait 4m --endpoint {}", self.cluster.client_address(0)));
    }

    /// Runs `keva` with these words, for all nodes.
    fn run(&self, words: &str) -> (i32, String, String) {
        let nodes: Vec<String> =
            (0..self.cluster.len()).map(|node| self.cluster.client_address(node).to_string()).collect();
        let mut command = keva(self.cluster.directory());
        command.args(words.split(' ')).env("KEVA_ENDPOINT", nodes.join(","));
        outcome(command.env("SSL_CERT_FILE", "ca.pem").env("KEVA_ACCESS_FILE", "root.access"))
    }

    #[track_caller]
    fn succeed(&self, words: &str) -> String {
        let (code, output, errors) = self.run(words);
        assert_eq!((code, errors.as_str()), (0, ""), "{words}");
        output
    }
}

#[test]
fn the_strict_status_fails_while_clients_refuse_a_follower() {
    let mut site = Site::start(3);
    for (own, intermediate, defect) in [
        (-100..-1, LONG, "has expired"),
        (LONG, -100..-1, "has expired"),
        (24..100, LONG, "is not valid yet"),
    ] {
        site.renew_last(own, intermediate);
        let problem = format!("the certificate at {} {defect}", site.cluster.client_address(2));
        let (code, output, errors) = site.run("status --strict --timeout 4m");
        assert!(code == 1 && errors.contains(&problem) && output.contains(&problem), "{output}{errors}");
        assert!(!output.starts_with("healthy"), "{output}");
        site.succeed("status --wait 4m");
    }

    site.cluster.node(2).pause();
    assert!(!site.succeed("status --wait 4m").contains("certificate"), "a node that hangs shows none");
}

/// C code that resolves each name to the addresses `FIRST` and `SECOND`.
const TWO_ADDRESSES: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <stdlib.h>

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **list) {
    __typeof__(getaddrinfo) *resolve = dlsym(RTLD_NEXT, "getaddrinfo");
    int error = resolve(getenv("FIRST"), service, hints, list);
    return error ? error : resolve(getenv("SECOND"), service, hints, &(*list)->ai_next);
}
"#;

#[test]
fn the_status_inspects_each_address_of_a_name() {
    let mut site = Site::start(3);
    site.renew_last(-100..-1, LONG);
    let first = site.cluster.client_address(0);
    let second = LoopbackAddress::take();
    let mut relays = Relays::default();
    relays.add(0, 2, SocketAddr::from((second.ip(), first.port())), site.cluster.client_address(2));

    let mut command = keva(site.cluster.directory());
    command.args([
        "status",
        "--strict",
        "--timeout=4m",
        &format!("--endpoint={SHARED_NAME}:{}", first.port()),
    ]);
    command.env("SSL_CERT_FILE", "ca.pem").env("KEVA_ACCESS_FILE", "root.access");
    command.env("LD_PRELOAD", build_library(site.cluster.directory(), TWO_ADDRESSES));
    command.env("FIRST", first.ip().to_string()).env("SECOND", second.ip().to_string());
    let (code, _, errors) = outcome(&mut command);
    assert!(code == 1 && errors.contains(&format!("({}) has expired", second.ip())), "{errors}");
}

#[test]
fn the_strict_status_fails_while_another_node_cannot_load_its_renewed_key() {
    let site = Site::start(3);
    write(site.cluster.directory().join("2.key"), "");
    await_status(&site.cluster, 0, "host3 cannot load its certificate_file or key_file");
    assert_eq!(site.run("status --strict --timeout 4m").0, 1);
}

#[test]
fn the_status_warns_of_a_certificate_that_is_due() {
    let mut site = Site::start(3);
    for (own, intermediate, expected) in [
        (-2_000..160, LONG, Some("expires in 6 days")),
        (LONG, -2_000..80, Some("expires in 3 days")),
        (-9_000..170, LONG, None),
        (-20..4, LONG, None),
    ] {
        site.renew_last(own, intermediate);
        let output = site.succeed("status --strict --wait 4m --timeout 4m");
        match expected {
            Some(warning) => assert!(output.contains(warning), "{output}"),
            None => assert!(!output.contains("certificate"), "{output}"),
        }
        let json = site.succeed("status --strict --wait 4m --json");
        serde_json::from_str::<serde_json::Value>(&json).expect("no warning is mixed into it");
    }
}

#[test]
fn each_written_file_makes_curl_use_https() {
    const LINE: &str = "proto-default = https\n";
    let site = Site::start(1);
    let path = |name: &str| site.cluster.directory().join(name);
    site.succeed("token --config-file changed0.toml offline offline.access");
    site.succeed("access add web --timeout 4m");
    for name in ["root.access", "offline.access", "web.access"] {
        assert!(read(path(name)).contains(LINE), "{name}");
    }

    for update in ["access add web --timeout 4m", "access add web --replace --timeout 4m"] {
        write(path("web.access"), read(path("web.access")).replace(LINE, ""));
        site.succeed(update);
        assert!(read(path("web.access")).contains(LINE), "{update}");
    }

    let token = bearer(&site.cluster, "root.access");
    let of_console = site.cluster.client(0).ask("GET", "/v1/access?file", &[("Authorization", &token)], b"");
    assert!(of_console.text().contains(LINE), "{of_console:?}");
}

#[test]
fn an_access_file_whose_hosts_the_certificate_lacks_is_refused() {
    let mut site = Site::start(1);
    stop(&mut site.cluster, 0);
    let key = KeyPair::generate().expect("a key");
    let other = parameters(SHARED_NAME, LONG).signed_by(&key, &site.root).expect("the key can sign");
    write(site.cluster.directory().join("0.pem"), pem("CERTIFICATE", other.der()));
    write(site.cluster.directory().join("0.key"), pem("PRIVATE KEY", &key.serialize_der()));
    site.cluster.start_all();

    let (code, _, errors) = site.run("access add web --config-file changed0.toml --timeout 4m");
    assert!(code == 2 && errors.contains("names no host of the access file"), "{errors}");
    assert!(!site.cluster.directory().join("web.access").exists());
    let node = site.cluster.client_address(0);
    assert!(!site.succeed(&format!("access list --endpoint http://{node}")).contains("web"));
}
