//! Requests for the history and for past values, and the checks of their responses.

use serde_json::Value;

use crate::checks::model::{Content, Model};
use crate::checks::stream::Subject;
use crate::checks::versions::Recorded;
use crate::checks::writers::{Caller, Shown};
use crate::workloads::requests::{Request, check_read};
use crate::workloads::response::{Answer, encode_percent};

/// A request for one page of `?history`, as JSON.
#[derive(Clone, Debug)]
pub(crate) struct Audit {
    /// The empty prefix is not sent, and stands for all keys that the client may write.
    pub(crate) subject: Subject,
    pub(crate) revision: Option<u64>,
    pub(crate) limit: Option<usize>,
    pub(crate) with_values: bool,
    pub(crate) cursor: Option<String>,
    /// The revision and the key of the last change on the earlier pages.
    pub(crate) last: Option<(u64, String)>,
}

/// The revision and the key of a listed change.
fn name_of(change: &Value) -> (u64, String) {
    (change["revision"].as_u64().unwrap_or(0), change["key"].as_str().unwrap_or_default().to_owned())
}

impl Audit {
    pub(crate) fn to_request(&self) -> Request {
        let mut request = match &self.subject {
            Subject::Key(key) => Request::on_key("GET", key),
            Subject::Prefix(_) => Request::new("GET", "/v1/storage/keys"),
        };
        request.query.push("history".to_owned());
        if let Subject::Prefix(prefix) = &self.subject
            && !prefix.is_empty()
        {
            request.query.push(format!("prefix={}", encode_percent(prefix)));
        }
        request.query.extend(self.revision.map(|revision| format!("rev={revision}")));
        request.query.extend(self.limit.map(|limit| format!("limit={limit}")));
        request.query.extend(self.cursor.iter().map(|cursor| format!("after={cursor}")));
        if self.with_values {
            request.query.push("values".to_owned());
        }
        request.headers.push("Accept: application/json".to_owned());
        request
    }

    pub(crate) fn is_allowed(&self, caller: Caller) -> bool {
        match &self.subject {
            Subject::Key(key) => caller.may_write(key),
            Subject::Prefix(prefix) => prefix.is_empty() || caller.may_write(prefix),
        }
    }

    /// The request for the page after this one, if there is one.
    pub(crate) fn next_page(&self, body: &Value) -> Option<Audit> {
        let cursor = Some(body["next"].as_str()?.to_owned());
        let last = body["changes"].as_array()?.last().map(name_of).or(self.last.clone());
        Some(Audit { cursor, last, ..self.clone() })
    }

    /// Each listed change must be true. If the model knows the versions at `revision`, none may be missing.
    pub(crate) fn check(
        &self,
        model: &Model,
        caller: Caller,
        revision: u64,
        body: &Value,
    ) -> Result<(), String> {
        let changes = body["changes"].as_array().ok_or("a page has changes")?;
        if body["revision"] != revision || changes.len() > self.limit.unwrap_or(1000) {
            return Err("the page has another revision, or is too long".to_owned());
        }
        for change in changes {
            self.check_change(model, caller, revision, change)
                .map_err(|complaint| format!("{complaint}: {change}"))?;
        }

        let Some(versions) = model.versions.at(revision) else { return Ok(()) };
        let expected = self.expected(model, caller, revision, versions);
        let listed: Vec<(u64, String)> = changes.iter().map(name_of).collect();
        let is_complete = body["next"].is_null();
        if !expected.starts_with(&listed) || is_complete && listed.len() < expected.len() {
            return Err(format!("the changes are {expected:?}"));
        }
        for change in changes {
            check_kept(model, revision, versions, change)
                .map_err(|complaint| format!("{complaint}: {change}"))?;
        }
        self.check_dropped(model, revision, versions, body)
    }

    /// The changes from this page on.
    fn expected(
        &self,
        model: &Model,
        caller: Caller,
        revision: u64,
        versions: &[Recorded],
    ) -> Vec<(u64, String)> {
        let mut expected = Vec::new();
        for version in versions {
            if !self.subject.contains(&version.key) || !caller.may_write(&version.key) {
                continue;
            }

            expected.push((version.revision, version.key.to_string()));
            if matches!(self.subject, Subject::Key(_)) && version.kept_bytes.is_some() {
                expected.extend(version.replaced.map(|replaced| (replaced, version.key.to_string())));
            }
        }
        if let Subject::Key(key) = &self.subject {
            expected.extend(model.at(key, revision).map(|current| (current.revision, key.clone())));
        }

        expected.sort();
        expected.dedup();
        expected.reverse();
        expected.retain(|change| self.revision.is_none_or(|wanted| change.0 == wanted));
        expected.retain(|change| self.last.as_ref().is_none_or(|last| change < last));
        expected
    }

    fn check_dropped(
        &self,
        model: &Model,
        revision: u64,
        versions: &[Recorded],
        body: &Value,
    ) -> Result<(), String> {
        let Some(wanted) = self.revision else { return Ok(()) };
        let own = || versions.iter().filter(|version| version.revision == wanted);
        let left = own().filter(|version| !version.is_repeat).count();
        let is_empty = body["changes"].as_array().is_some_and(Vec::is_empty);
        let dropped =
            if is_empty || own().count() == 0 { 0 } else { model.versions.made_by(wanted, revision) - left };
        if body["dropped"] == dropped { Ok(()) } else { Err(format!("{dropped} versions were dropped")) }
    }

    fn check_change(
        &self,
        model: &Model,
        caller: Caller,
        revision: u64,
        listed: &Value,
    ) -> Result<(), String> {
        let (changed_at, key) = name_of(listed);
        if !caller.may_write(&key) {
            return Err("the client may not write this key".to_owned());
        }
        let is_asked = self.subject.contains(&key) && self.revision.is_none_or(|wanted| wanted == changed_at);
        if !is_asked || changed_at > revision {
            return Err("the client has not asked for this change".to_owned());
        }

        let change = model.change_of(&key, changed_at).ok_or("there was no such change")?;
        let size = change.value.as_ref().map(|value| value.len() as u64);
        let event = if size.is_some() { "put" } else { "delete" };
        if listed["event"] != event || listed["size"].as_u64() != size {
            return Err(format!("the change was {change:?}"));
        }
        if Shown::in_json(listed) != caller.view(&key, change.attribution.as_deref()) {
            return Err(format!("the change has {:?}", change.attribution));
        }

        // Undo relies on this: the key is as the change has left it.
        let current = model.at(&key, revision).map(|content| content.revision);
        if listed["latest"] == true && current != size.map(|_| changed_at) {
            return Err(format!("the key has the revision {current:?}"));
        }
        match (listed.get("previous"), model.at(&key, changed_at - 1)) {
            (None, _) | (Some(Value::Null), None) => Ok(()),
            (Some(Value::Null), Some(_)) if model.is_handed_over(&key, changed_at) => Ok(()),
            (Some(previous), Some(old)) => {
                if kept_value(previous).is_some() && model.versions.is_forgotten(&key, old.revision, revision)
                {
                    return Err("the previous value was forgotten".to_owned());
                }
                let written = previous["revision"].as_u64().unwrap_or(0);
                self.check_previous(previous, model.held_since(&key, written, changed_at - 1).unwrap_or(old))
            }
            (Some(_), None) => Err("the change has created the key".to_owned()),
        }
    }

    fn check_previous(&self, previous: &Value, old: &Content) -> Result<(), String> {
        let content = kept_value(previous).unwrap_or(previous);
        let is_kept = kept_value(previous).is_some();
        let value = if is_kept && self.with_values { Some(&*old.value) } else { None };
        let is_same_value = content["value"].as_str().map(str::as_bytes) == value;
        let is_same_rest = content["size"] == old.value.len()
            && content["content_type"].as_str() == old.content_type.as_deref()
            && (previous["kept"] == true) == old.ttl_ms.is_none();
        if previous["revision"] == old.revision && is_same_value && (is_same_rest || !is_kept) {
            return Ok(());
        }
        Err(format!("the key held {old:?}"))
    }
}

/// The fields of the value that a change has replaced, if it is kept.
fn kept_value(previous: &Value) -> Option<&Value> {
    if previous["kept"] == true { Some(previous) } else { previous.get("expiring") }
}

/// Whether `?rev=` must find the value that was written at `written`.
fn is_available(model: &Model, revision: u64, versions: &[Recorded], key: &str, written: u64) -> bool {
    let is_current = model.at(key, revision).is_some_and(|current| current.revision == written);
    let mut own = versions.iter().filter(|version| *version.key == *key);
    let has_replaced_it = |version: &Recorded| {
        version.replaced.is_some_and(|replaced| (replaced..version.revision).contains(&written))
    };
    is_current || own.any(|version| has_replaced_it(version) && version.kept_bytes.is_some())
}

/// A listed change says whether its own value and the previous one are kept.
fn check_kept(model: &Model, revision: u64, versions: &[Recorded], listed: &Value) -> Result<(), String> {
    let (changed_at, key) = name_of(listed);
    let is_kept = is_available(model, revision, versions, &key, changed_at);
    if (listed["kept"] == true) != is_kept {
        return Err(format!("`kept` should be {is_kept}"));
    }

    let version = versions.iter().find(|version| version.revision == changed_at && *version.key == *key);
    let is_previous_kept = version.is_some_and(|version| version.kept_bytes.is_some());
    let is_right = listed.get("previous").is_some() == version.is_some()
        && kept_value(&listed["previous"]).is_some() == is_previous_kept;
    if is_right { Ok(()) } else { Err(format!("its version is {version:?}")) }
}

/// `?rev=` returns what the key held at `wanted`, unless that is gone. The response has the revision `revision`.
pub(crate) fn check_past_read(
    model: &Model,
    caller: Caller,
    (key, wanted): (&str, u64),
    revision: u64,
    answer: &Answer,
) -> Result<(), String> {
    let content = if wanted <= revision { model.at(key, wanted) } else { None };
    if answer.code() == "version-gone" {
        let (Some(content), Some(versions)) = (content, model.versions.at(revision)) else { return Ok(()) };
        if is_available(model, revision, versions, key, content.revision) {
            return Err(format!("{content:?} is kept"));
        }
        return Ok(());
    }

    let content = content.ok_or("the key did not exist then")?;
    if model.versions.is_forgotten(key, content.revision, revision) {
        return Err("the value was forgotten".to_owned());
    }
    // A write that has changed nothing may be answered with the one that it has repeated.
    let content = model.held_since(key, answer.head.etag.unwrap_or(0), wanted).unwrap_or(content);
    // The current value comes with the TTL that it has now.
    let current = model.at(key, revision).filter(|current| current.revision == content.revision);
    check_read(caller, key, current.or(Some(content)), answer)
}
