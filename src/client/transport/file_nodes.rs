//! The nodes that a client takes from its access file, if neither `--endpoint` nor `KEVA_ENDPOINT` names any.
//!
//! The file's list becomes outdated, so the client also learns the members from each reply, and keeps them in the cache
//! for later commands. Neither replies nor the cache are trusted: a learned node must prove a TLS key that the file
//! pins before it gets the token.

use std::time::Duration;
use std::{iter, mem};

use crate::client::error::Error;
use crate::client::host::Host;
use crate::client::transport::endpoint::{ENDPOINT_DEFAULT, Endpoint, EndpointSource, remote_hosts};
use crate::client::transport::members::{ListedNode, Members, find, list_text};
use crate::common::secrets::{AccessFile, Pin};
use crate::common::util::hash::fnv1a_64;

/// The timeout for checking whether anything listens at the default address. A connection within this host is accepted
/// or refused at once, unless a firewall drops it.
const LOCAL_CONNECT_TIMEOUT: Duration = Duration::from_millis(100);

/// The nodes that the access file lists, together with the members learned from the cluster.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct FileNodes {
    /// The nodes that the access file lists, if any.
    listed: Vec<ListedNode>,
    /// The pinned TLS keys, of which a node learned from the cluster must prove one. If empty, no nodes are learned.
    keys: Vec<Pin>,
    /// Whether to try the default address too, because something listens there although the access file does not list
    /// it.
    adds_default: bool,
    learned: Option<Members>,
}

impl FileNodes {
    pub(super) fn new(host: &dyn Host, file: &AccessFile) -> Result<FileNodes, Error> {
        let mut nodes = FileNodes::default();
        // Without TLS, the token would cross the network in the clear, although the user has named no other host.
        if cfg!(not(feature = "tls")) && !file.pins.is_empty() {
            return Ok(nodes);
        }
        for node in file.notes.endpoints() {
            nodes.listed.push(ListedNode::parse(node)?);
        }
        let is_users_list = !file.notes.endpoint.is_empty();
        if nodes.is_empty() || is_users_list {
            return Ok(nodes);
        }

        let names_default = nodes.listed.iter().any(|node| node.address.is_default());
        nodes.adds_default = !names_default && has_default_node(host);
        if cfg!(feature = "tls") && !nodes.listed.iter().any(|node| node.address.is_plain()) {
            nodes.keys = file.node_keys();
            nodes.learned = nodes.load_cache(host);
        }
        Ok(nodes)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.listed.is_empty()
    }

    /// The ID of the cluster whose member list the client has learned.
    pub(super) fn cluster(&self) -> Option<u64> {
        self.learned.as_ref().map(|learned| learned.cluster)
    }

    pub(super) fn first_cluster(&self) -> Option<u64> {
        self.learned.as_ref().map(|learned| learned.first_cluster)
    }

    /// Whether the member list in `text` includes a host that the client knows, from the access file or from its
    /// cluster.
    pub(super) fn has_host_in(&self, text: &str) -> bool {
        let Some(sent) = Members::parse(text) else { return false };
        self.current().iter().any(|node| sent.has_host_of(node))
    }

    /// Reloads the nodes from the access file and from the cache. Another `keva` process may have cached a newer member
    /// list.
    pub(super) fn reload(&mut self, host: &dyn Host, file: &AccessFile) {
        let Ok(mut new) = FileNodes::new(host, file) else { return };
        if new.is_empty() {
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

    /// Adopts and caches the member list that the node at `answered` has sent, unless the list is outdated or belongs
    /// to an unrelated cluster.
    pub(super) fn learn(&mut self, host: &dyn Host, text: &str, answered: &Endpoint) {
        let Some(sent) = Members::parse(text) else { return };
        let before = self.learned.as_ref();
        let may_replace = before.is_none_or(|before| sent.may_replace(before));
        if self.keys.is_empty() || !may_replace || !self.is_own_cluster(&sent, answered) {
            return;
        }

        let Some(members) = sent.merged(answered, &self.listed, before) else { return };
        if before.is_none_or(|before| members.differs_from(before)) {
            self.write_cache(host, &members);
        }
        self.learned = Some(members);
    }

    /// Records in the cache that the cluster has not replied for `outage`. Returns the length of the whole outage,
    /// including the part that earlier commands have recorded. The start is always read from the cache, because any
    /// other client may have cleared it.
    pub(super) fn mark_silence(&self, host: &dyn Host, outage: Duration) -> Option<Duration> {
        let now = host.unix_millis()?;
        let (_, members) = self.own_caches(host).next()?;
        let outage_start = now.checked_sub(outage.as_millis().try_into().ok()?);
        let since = match members.silent_since {
            Some(marked) if marked <= now => marked,
            _ => outage_start?,
        };
        self.write_mark(host, Some(since));
        Some(Duration::from_millis(now - since))
    }

    /// Removes the start time of an outage from the cache, because the cluster has replied. To save a read, the cache
    /// is left alone unless it held such a time when it was loaded, or `may_have_new_mark` is set.
    pub(super) fn clear_silence(&mut self, host: &dyn Host, may_have_new_mark: bool) {
        let had_mark = self.learned.as_mut().is_some_and(|learned| learned.silent_since.take().is_some());
        if had_mark || may_have_new_mark {
            self.write_mark(host, None);
        }
    }

    fn write_mark(&self, host: &dyn Host, since: Option<u64>) {
        for (name, mut members) in self.own_caches(host) {
            if mem::replace(&mut members.silent_since, since) != since {
                host.write_cache(&name, &members.to_cache());
            }
        }
    }

    /// Reads the cached member lists of this client's cluster, each with its cache name. Another command may have
    /// stored newer members there, or those of another cluster, which are skipped.
    fn own_caches(&self, host: &dyn Host) -> impl Iterator<Item = (String, Members)> {
        let found = self.cache_names().filter_map(|name| cached(host, &name).map(|members| (name, members)));
        found.filter(|(_, members)| Some(members.cluster) == self.cluster())
    }

    /// Whether the member list `sent` belongs to the cluster that the access file describes. A valid TLS key does not
    /// prove that, because another cluster may share the secret: a restored copy on a former member, or a cluster
    /// behind a tunnel. Also, if the file names only proxies, the client is not meant to reach the members directly.
    fn is_own_cluster(&self, sent: &Members, answered: &Endpoint) -> bool {
        let current = self.current();
        let is_known = self.learned.as_ref().is_some_and(|learned| learned.cluster == sent.cluster);
        let is_member = answered.is_default() || sent.is_reached_by(answered);
        is_known || current.iter().any(|node| sent.has_host_of(node) || (is_member && node.is_at(answered)))
    }

    fn current(&self) -> Vec<ListedNode> {
        match &self.learned {
            Some(learned) => learned.after(&self.listed),
            None => self.listed.clone(),
        }
    }

    /// The nodes to try, in this order.
    pub(super) fn endpoints(&self, file: Option<&AccessFile>) -> Vec<Endpoint> {
        let mut current = self.current();
        // The default node may be the only one within reach: through a tunnel, or the forwarded port of a
        // container. It comes before other hosts, because it is nearer, and after the other nodes on this host.
        let default = ListedNode::parse(ENDPOINT_DEFAULT).expect("it is an address with a port");
        let guesses_default = self.adds_default && find(&current, &default).is_none();
        if self.is_empty() || guesses_default {
            let has_local = current.iter().any(|node| node.address.is_local());
            current.insert(if has_local { current.len() } else { 0 }, default);
        }

        let mut endpoints = Vec::new();
        let former = self.listed.iter().filter(|node| find(&current, node).is_none());
        for node in current.iter().chain(former) {
            let is_former = find(&current, node).is_none();
            for listed in iter::once(&node.address).chain(&node.name) {
                let mut endpoint = listed.clone();
                endpoint.access = file.cloned();
                let is_guess = guesses_default && listed.is_default();
                endpoint.source = if is_guess {
                    EndpointSource::Guessed
                } else if is_former {
                    EndpointSource::Former
                } else {
                    self.source_of(listed)
                };
                endpoint.is_alias = *listed != node.address;
                endpoint.asks_for_members = !self.keys.is_empty() || is_guess;
                if !is_guess && file.is_some_and(|file| file.pins.is_empty()) {
                    endpoint.other_names = self.listed_hosts();
                }
                endpoints.push(endpoint);
            }
        }
        endpoints
    }

    /// All addresses and names in the access file's list of nodes.
    fn listed_hosts(&self) -> Vec<String> {
        remote_hosts(self.listed.iter().flat_map(|node| iter::once(&node.address).chain(&node.name)))
    }

    fn source_of(&self, endpoint: &Endpoint) -> EndpointSource {
        let is_listed = self.listed.iter().any(|node| node.is_at(endpoint))
            || (self.adds_default && endpoint.is_default());
        match &self.learned {
            Some(learned) if !is_listed => EndpointSource::Learned { cluster: learned.cluster },
            _ => EndpointSource::Listed,
        }
    }

    /// The names under which the member list is cached. There is one for each pinned key, so that the list survives a
    /// rotation of the cluster's secret. The names also depend on the nodes in the access file, because two clusters
    /// may share a secret.
    fn cache_names(&self) -> impl Iterator<Item = String> {
        self.keys.iter().map(|key| {
            let subject = format!("{key} {}", list_text(&self.listed));
            format!("members-{:016x}", fnv1a_64(subject.as_bytes()))
        })
    }

    /// Loads the newest cached member list. If a pinned key has no cache entry yet, copies the list to it.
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

/// Whether anything listens at the default address. On most hosts nothing does, and an endpoint for that address would
/// count as a node that is down.
fn has_default_node(host: &dyn Host) -> bool {
    let address = ENDPOINT_DEFAULT.parse().expect("it is an address with a port");
    host.dial(address, None).and_then(|socket| host.finish_connect(socket, LOCAL_CONNECT_TIMEOUT)).is_ok()
}
