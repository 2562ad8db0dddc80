//! Reads back the keys that one client wrote once, and compares them with the responses that it got.

use super::tally::Tally;
use support::http_client::HttpClient;
use support::http_message::Answer;
use support::workload::{Acknowledged, FailedWrite, FailureKind, WriterReport};

/// The writes of one round.
#[derive(Debug, Default)]
pub struct Writes {
    reports: Vec<WriterReport>,
}

impl Writes {
    /// Remembers what a client has seen.
    pub fn add(&mut self, report: WriterReport) {
        self.reports.push(report);
    }

    /// How many writes were acknowledged.
    pub fn acknowledged(&self) -> u64 {
        self.reports.iter().map(|report| report.acknowledged.len() as u64).sum()
    }

    /// How many writes there were, and of how many the outcome is unknown.
    pub fn operations(&self) -> (u64, u64) {
        let failed_writes = || self.reports.iter().flat_map(|report| &report.failed_writes);
        let unknown =
            failed_writes().filter(|failed_write| failed_write.kind == FailureKind::Unknown).count();
        (self.acknowledged() + failed_writes().count() as u64, unknown as u64)
    }

    /// Reads every key. An acknowledged write must exist with its revision, and a refused one must not exist. A write
    /// with an unknown outcome may be absent or have its own value.
    pub fn check(&self, clients: &mut [HttpClient], tally: &mut Tally) {
        let count = clients.len();
        for (number, report) in self.reports.iter().enumerate() {
            let client = &mut clients[(number + 1) % count];
            let answers = client.get_each(report.acknowledged.iter().map(|write| write.key.as_str()));
            for (write, answer) in report.acknowledged.iter().zip(answers.expect("a healthy cluster answers"))
            {
                check_acknowledged(write, &answer, tally);
            }
            for failed_write in &report.failed_writes {
                check_failed_write(failed_write, client, tally);
            }
        }
    }
}

fn read(client: &mut HttpClient, key: &str) -> Result<Answer, String> {
    let target = format!("/v1/storage/key/{key}?timeout=5m");
    client.request("GET", &target, &[], b"").map_err(|failure| failure.to_string())
}

fn check_acknowledged(write: &Acknowledged, answer: &Answer, tally: &mut Tally) {
    tally.kept += 1;
    match answer.status {
        200 if answer.text() == write.value => {
            if answer.etag() != Some(write.revision) {
                tally.doubled += 1;
                let (key, revision, found) = (&write.key, write.revision, answer.etag());
                tally.add_violation(format!("doubled: {key} was written at {revision}, is at {found:?}"));
            }
        }
        200 | 204 => {
            tally.lost += 1;
            tally.add_violation(format!("lost: {} of revision {}: {answer:?}", write.key, write.revision));
        }
        _ => tally.add_violation(format!("{} cannot be read in a healthy cluster: {answer:?}", write.key)),
    }
}

fn check_failed_write(failed_write: &FailedWrite, client: &mut HttpClient, tally: &mut Tally) {
    if failed_write.kind == FailureKind::Wrong {
        tally.add_violation(format!("wrong answer: {failed_write}"));
        return;
    }
    match read(client, &failed_write.key) {
        Ok(answer) if answer.status == 204 => {}
        Ok(answer) if answer.status == 200 && failed_write.kind == FailureKind::NotApplied => {
            tally.add_violation(format!("there although it was refused: {failed_write}"));
        }
        Ok(answer) if answer.status == 200 && answer.text() == failed_write.value => {}
        other => tally.add_violation(format!("not what was written: {failed_write}: {other:?}")),
    }
}
