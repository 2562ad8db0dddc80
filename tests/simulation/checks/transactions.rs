//! The part of the model that runs transactions.

use std::rc::Rc;

use keva::node::kv::command::{Operation, Requirement, Transaction};
use serde_json::{Value, json};

use super::model::{Decision, Kind, Model, Staged, meets};

impl Model {
    pub(super) fn transact(
        &self,
        staged: &mut Staged,
        revision: u64,
        transaction: &Transaction,
    ) -> Result<Decision, Decision> {
        let failed =
            transaction.conditions.iter().position(|(name, requirement)| !self.meets(name, requirement));
        let operations = match (failed, &transaction.otherwise) {
            (None, _) => &transaction.then,
            (Some(_), Some(otherwise)) => otherwise,
            (Some(position), None) => return Err(Decision::RequirementFailed(position)),
        };
        let mut results = Vec::new();
        for operation in operations {
            let result = self.operate(staged, revision, operation).map_err(Decision::Refused)?;
            results.push(result);
        }
        Ok(Decision::Transaction(failed.is_none(), results))
    }

    fn operate(
        &self,
        staged: &mut Staged,
        revision: u64,
        operation: &Operation,
    ) -> Result<Value, &'static str> {
        Ok(match operation {
            Operation::Put { key, value, content_type, ttl } => {
                let content_type = content_type.as_deref().map(Rc::from);
                self.put(staged, revision, key, value.as_slice().into(), content_type, *ttl);
                json!({"put": key, "revision": revision})
            }
            Operation::Add { key, by, ttl } => {
                json!({"add": key, "value": self.add(staged, revision, key, *by, *ttl)?})
            }
            Operation::Delete { key } => {
                let existed = self.current(staged, key).is_some();
                staged.insert(key.clone(), (None, Kind::Delete));
                json!({"delete": key, "existed": existed})
            }
            Operation::DeletePrefix { prefix } => {
                json!({"delete_prefix": prefix, "deleted": self.delete_prefix(staged, prefix)})
            }
            Operation::Get { key } => match self.current(staged, key) {
                None => json!({"get": key, "missing": true}),
                Some(content) => {
                    let value = String::from_utf8_lossy(&content.value);
                    json!({"get": key, "revision": content.revision, "value": value})
                }
            },
        })
    }

    fn meets(&self, name: &str, requirement: &Requirement) -> bool {
        let Requirement::PrefixUnchanged { revision, count } = requirement else {
            return meets(requirement, self.at(name, u64::MAX));
        };
        let revisions: Vec<u64> = self.range(name, u64::MAX).map(|(_, content)| content.revision).collect();
        revisions.len() as u64 == *count && revisions.iter().all(|written| *written <= revision.0)
    }
}
