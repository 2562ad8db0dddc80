//! The nodes that a client takes from its access file, if neither `--endpoint` nor `KEVA_ENDPOINT` names any.
//!
//! The file's list gets old, so the client also learns the members from each reply, and keeps them in the cache
//! for later commands. Neither is trusted: a learned node must prove a key of the file before it gets the token.

use std::time::Duration;

use crate::client::error::Error;
use crate::client::host::Host;
use crate::client::transport::endpoint::{ENDPOINT_DEFAULT, Endpoint, EndpointSource};
use crate::client::transport::members::{Members, joined, plain_form};
use crate::secrets::{AccessFile, Pin};
use crate::util::hash::fnv1a_64;

/// A connection within this host is accepted or refused at once, unless a firewall drops it.
const LOCAL_CONNECT_TIMEOUT: Duration = Duration::from_millis(100);

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct FileNodes {
    /// Empty if the file names none.
    listed: Vec<String>,
    /// `listed` is from `# keva-endpoint`, which means these nodes and no others.
    is_users_list: bool,
    /// What a learned node must prove. Empty: none is learned.
    keys: Vec<Pin>,
    /// Something listens at the default address, which the file does not name.
    adds_default: bool,
    learned: Option<Members>,
}

impl FileNodes {
    pub(super) fn new(host: &dyn Host, file: &AccessFile) -> FileNodes {
        let listed = file.notes.endpoints().to_vec();
        // Without TLS, the token would cross the network in the clear, although the user has named no other host.
        let lacks_tls = cfg!(not(feature = "tls")) && !file.pins.is_empty();
        if listed.is_empty() || lacks_tls {
            return FileNodes::default();
        }
        if !file.notes.endpoint.is_empty() {
            return FileNodes { listed, is_users_list: true, ..FileNodes::default() };
        }

        let names_default = plain_form(&listed).iter().any(|node| node == ENDPOINT_DEFAULT);
        let adds_default = !names_default && has_default_node(host);
        let mut nodes = FileNodes { listed, adds_default, ..FileNodes::default() };
        let is_encrypted = |node: &String| Endpoint::parse(node, None).is_ok_and(|node| !node.is_plain());
        if cfg!(feature = "tls") && nodes.listed.iter().all(is_encrypted) {
            nodes.listed = plain_form(&nodes.listed);
            nodes.keys = file.node_keys();
            nodes.learned = nodes.load_cache(host);
        }
        nodes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.listed.is_empty()
    }

    /// Reads the file's list and the cache again. Another process may have learned more than this one.
    pub(super) fn reload(&mut self, host: &dyn Host, file: &AccessFile) {
        let mut new = FileNodes::new(host, file);
        if new.is_empty() || new.endpoints(None).is_err() {
            return;
        }

        let is_same_list = new.listed == self.listed && !new.keys.is_empty();
        if is_same_list && let Some(own) = self.learned.take() {
            let is_outdated = new.learned.as_ref().is_some_and(|cached| own.is_older_than(cached));
            if !is_outdated {
                new.learned = Some(own);
            }
        }
        *self = new;
    }

    /// Takes the list of members that the node at `answered` has sent.
    pub(super) fn learn(&mut self, host: &dyn Host, text: &str, answered: &Endpoint) {
        let Some(sent) = Members::parse(text) else { return };
        let before = self.learned.as_ref();
        if self.keys.is_empty() || before.is_some_and(|before| sent.is_older_than(before)) {
            return;
        }
        // The default address may be a tunnel to another cluster.
        let known = self.known();
        if !known.contains(&answered.to_string()) && !sent.has_any(&known) {
            return;
        }

        let Some(members) = sent.merged(answered, &self.listed, before) else { return };
        if before.is_none_or(|before| members.differs_from(before)) {
            self.write_cache(host, &members);
        }
        self.learned = Some(members);
    }

    /// The current nodes, and then the former members.
    fn known(&self) -> Vec<String> {
        joined(&self.current(), &self.listed)
    }

    fn source_of(&self, node: &String, current: &[String]) -> EndpointSource {
        match &self.learned {
            Some(learned) if !self.listed.contains(node) => {
                EndpointSource::Learned { cluster: learned.cluster }
            }
            _ if current.contains(node) => EndpointSource::Listed,
            _ => EndpointSource::Former,
        }
    }

    fn current(&self) -> Vec<String> {
        match &self.learned {
            Some(learned) => learned.after(&self.listed),
            None => joined(&self.listed, &[]),
        }
    }

    /// The nodes to try, in this order.
    pub(super) fn endpoints(&self, file: Option<&AccessFile>) -> Result<Vec<Endpoint>, Error> {
        let current = self.current();
        let mut endpoints: Vec<Endpoint> = Vec::new();
        for node in self.known() {
            let mut endpoint = Endpoint::parse(&node, file.cloned())?;
            endpoint.source = self.source_of(&node, &current);
            endpoint.is_alias =
                !self.is_users_list && endpoints.last().is_some_and(|previous| endpoint.may_name(previous));
            endpoints.push(endpoint);
        }

        // The default node may be the only one within reach: through a tunnel, or the forwarded port of a
        // container. It comes before other hosts, because it is nearer, and after the other nodes on this host.
        let has_default = endpoints.iter().any(|endpoint| endpoint.to_string() == ENDPOINT_DEFAULT);
        if self.is_empty() || (self.adds_default && !has_default) {
            let has_local = endpoints[..current.len()].iter().any(Endpoint::is_local);
            let position = if has_local { current.len() } else { 0 };
            endpoints.insert(position, Endpoint::parse(ENDPOINT_DEFAULT, file.cloned())?);
        }

        for endpoint in &mut endpoints {
            endpoint.asks_for_members = !self.keys.is_empty();
        }
        Ok(endpoints)
    }

    /// One name for each key, so that the list outlasts a rotation of the secret. A file with other nodes starts
    /// from scratch: two clusters may share a secret.
    fn cache_names(&self) -> impl Iterator<Item = String> {
        self.keys.iter().map(|key| {
            let subject = format!("{key} {}", self.listed.join(","));
            format!("members-{:016x}", fnv1a_64(subject.as_bytes()))
        })
    }

    /// A key that is new in the file gets a copy of the list.
    fn load_cache(&self, host: &dyn Host) -> Option<Members> {
        let found: Vec<Members> = self.cache_names().filter_map(|name| cached(host, &name)).collect();
        let newest = found.iter().find(|members| !found.iter().any(|other| members.is_older_than(other)))?;
        if found.len() < self.keys.len() {
            self.write_cache(host, newest);
        }
        Some(newest.clone())
    }

    fn write_cache(&self, host: &dyn Host, members: &Members) {
        for name in self.cache_names() {
            let is_outdated = cached(host, &name).is_some_and(|other| members.is_older_than(&other));
            if !is_outdated {
                host.write_cache(&name, &members.to_cache());
            }
        }
    }
}

fn cached(host: &dyn Host, name: &str) -> Option<Members> {
    Members::from_cache(&host.read_cache(name)?)
}

/// On most hosts nothing listens there. Such an entry would count as a node that is down.
fn has_default_node(host: &dyn Host) -> bool {
    let address = ENDPOINT_DEFAULT.parse().expect("it is an address with a port");
    host.connect(address, None, LOCAL_CONNECT_TIMEOUT).is_ok()
}
