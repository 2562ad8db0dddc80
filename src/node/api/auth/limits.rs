//! The quota and the end of a token, in requests and responses.

use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::common::config::units::{parse_quota, parse_token_ttl_ms};
use crate::common::limits::QUOTA_BYTES_MAX;
use crate::common::token_usage::LimitStatus;
use crate::common::util::time::LogicalTime;
use crate::common::util::time_text::time_text;
use crate::node::replica::io::{LimitsChange, Setting, Store};

/// A field of a request that may be missing, null, or a value.
#[derive(Default)]
pub(super) struct LimitField(Option<Value>);

impl<'de> Deserialize<'de> for LimitField {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<LimitField, D::Error> {
        Value::deserialize(deserializer).map(|value| LimitField(Some(value)))
    }
}

/// Parses the fields `quota` and `ttl`. A missing one keeps its limit, and null removes it.
pub(super) fn parse_limits(quota: &LimitField, ttl: &LimitField) -> Result<LimitsChange, String> {
    let quota = match &quota.0 {
        None => Setting::Keep,
        Some(Value::Null) => Setting::Unset,
        Some(Value::String(text)) => {
            Setting::Set(parse_quota(text).map_err(|advice| format!("quota: {advice}"))?)
        }
        Some(value) => match value.as_u64() {
            Some(bytes @ 1..=QUOTA_BYTES_MAX) => Setting::Set(bytes),
            _ => {
                return Err(String::from(
                    r#"quota must be a positive number of bytes, a size like "20MiB", or null"#,
                ));
            }
        },
    };
    let ttl_ms = match &ttl.0 {
        None => Setting::Keep,
        Some(Value::Null) => Setting::Unset,
        Some(Value::String(text)) => {
            Setting::Set(parse_token_ttl_ms(text).map_err(|advice| format!("ttl: {advice}"))?)
        }
        Some(_) => return Err(String::from(r#"ttl must be a time like "90d", or null"#)),
    };
    Ok(LimitsChange { quota, ttl_ms })
}

/// The limits of the stored token `name`. `time` and `wall_clock_s` are the logical and the real time of one moment.
pub(crate) fn limit_status(store: &Store, name: &str, time: LogicalTime, wall_clock_s: u64) -> LimitStatus {
    let quota = store.quota_of(name);
    let ttl = store.tokens().limits(name).ends_at.map(|end| (end - time).div_ceil(1000));
    LimitStatus {
        quota: quota.map(|quota| quota.bytes_max),
        used: quota.and_then(|quota| quota.used_bytes),
        ttl,
        expires: ttl.map(|ttl| time_text(wall_clock_s + ttl)),
    }
}
