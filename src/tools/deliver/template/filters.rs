//! Template filters that replace or extend those of the engine. Keva's values are always text, and are not trusted,
//! because any writer of the prefix can choose them.

use minijinja::value::{Kwargs, Rest, ValueKind};
use minijinja::{Environment, Error, ErrorKind, State, Value, filters};
use serde_json::Value as Json;

use crate::common::util::percent::percent_encoded_component;
use crate::tools::deliver::template::invalid_json::note_invalid_json;
use crate::tools::deliver::template::printing::{COMMAS, Unprintable, text_of, unprintable};
use crate::tools::terminal::output::escape_json;

/// The texts that the filter `bool` takes as false. Any other text is true, such as `enabled`.
const FALSE_WORDS: [&str; 5] = ["", "false", "no", "off", "0"];
/// The deepest nesting that `tojson` accepts. No result of `from_json` is deeper.
const JSON_DEPTH_MAX: usize = 200;
/// The bytes of text that `tojson` converts for one unit of fuel, the measure of a template's work. This is less than
/// the engine's own rate, because one byte of text can become six of JSON.
const JSON_BYTES_PER_FUEL: usize = 8;
/// The fuel (units of a template's work limit) that `from_json` charges for each object. Even an object with one field
/// takes a kilobyte while it is parsed.
const FUEL_PER_OBJECT: usize = 16;
/// Characters that `tojson` escapes although JSON allows them. YAML refuses them, or takes them for the end of a line.
const ODD_IN_YAML: [char; 4] = ['\u{2028}', '\u{2029}', '\u{fffe}', '\u{ffff}'];

pub(super) fn add_filters(environment: &mut Environment<'_>) {
    environment.add_filter("safe", mark_safe);
    environment.add_filter("bool", to_bool);
    environment.add_filter("int", to_int);
    environment.add_filter("float", to_float);
    environment.add_filter("join", join);
    environment.add_filter("urlencode", url_encode);
    environment.add_filter("tojson", to_json);
    environment.add_filter("from_json", from_json);
}

pub(super) fn require_defined(state: &State<'_, '_>, value: &Value) -> Result<(), Error> {
    refuse_missing_name(state, value)?;
    if value.is_undefined() {
        return Err(ErrorKind::UndefinedError.into());
    }
    Ok(())
}

/// Fails if the value comes from an undefined name. Unlike [`require_defined`], it accepts the result of an `if`
/// without `else`.
fn refuse_missing_name(state: &State<'_, '_>, value: &Value) -> Result<(), Error> {
    if value.is_undefined() {
        // Only the engine's own error has the name.
        filters::bool(state, value)?;
    }
    Ok(())
}

/// The filter `safe`, which lets a value be printed with any characters. The engine's version would turn a list of any
/// size into text.
fn mark_safe(state: &State<'_, '_>, value: &Value) -> Result<Value, Error> {
    require_defined(state, value)?;
    Ok(Value::from_safe_string(text_of(value)?))
}

fn to_bool(state: &State<'_, '_>, value: &Value) -> Result<bool, Error> {
    match value.as_str() {
        Some(text) => Ok(!FALSE_WORDS.iter().any(|word| text.trim().eq_ignore_ascii_case(word))),
        None => filters::bool(state, value),
    }
}

fn to_int(
    state: &State<'_, '_>,
    value: &Value,
    default: Option<Value>,
    base: Option<u32>,
    named: Kwargs,
) -> Result<Value, Error> {
    filters::int(state, &trimmed(value), default, base, named)
}

fn to_float(
    state: &State<'_, '_>,
    value: &Value,
    default: Option<Value>,
    named: Kwargs,
) -> Result<Value, Error> {
    filters::float(state, &trimmed(value), default, named)
}

fn trimmed(value: &Value) -> Value {
    value.as_str().map_or_else(|| value.clone(), |text| Value::from(text.trim()))
}

/// The filter `join`. It fails on an undefined item, which the engine's version would print as nothing.
fn join(
    state: &mut State<'_, '_>,
    items: &Value,
    separator: Option<Value>,
    attribute: Option<Value>,
    named: Kwargs,
) -> Result<Value, Error> {
    let separator = separator.or(named.get("d")?).unwrap_or(Value::from(""));
    let attribute = attribute.or(named.get("attribute")?).unwrap_or(Value::from(()));
    named.assert_all_used()?;

    // Join before the loop, because the engine's filter charges the fuel for the items.
    let joined =
        Value::from_function(filters::join).call(state, &[items.clone(), separator, attribute.clone()])?;
    for mut item in items.try_iter()? {
        for name in attribute.as_str().into_iter().flat_map(|path| path.split('.')) {
            item = match name.parse() {
                Ok(index) => item.get_item_by_index(index)?,
                Err(_) => item.get_attr(name)?,
            };
        }
        refuse_missing_name(state, &item)?;
    }
    Ok(joined)
}

/// A variant of [`join`] that trusts a comma or a space as the separator. The result may then be printed without
/// `safe`, if each item may.
pub(super) fn join_printably(
    state: &mut State<'_, '_>,
    items: &Value,
    separator: Option<Value>,
    attribute: Option<Value>,
    named: Kwargs,
) -> Result<Value, Error> {
    let separator = separator.or(named.get("d")?);
    if let Some(text) = separator.as_ref().and_then(Value::as_str)
        && (text == " " || COMMAS.contains(&text))
    {
        let safe_separator = Value::from_safe_string(text.to_owned());
        match join(state, items, Some(safe_separator), attribute.clone(), named.clone()) {
            // A later filter may quote the result.
            Err(error) if unprintable(&error).is_some() => {}
            result => return result,
        }
    }
    join(state, items, separator, attribute, named)
}

/// The filter `urlencode`. Unlike the engine's version, it also encodes a slash, which would end a password in a URL.
/// It takes no map.
fn url_encode(state: &State<'_, '_>, value: &Value) -> Result<Value, Error> {
    require_defined(state, value)?;
    let text = text_of(value)?;
    if text.contains(char::REPLACEMENT_CHARACTER) {
        return Err(Unprintable::NotText(text).into());
    }
    Ok(Value::from_safe_string(percent_encoded_component(&text)))
}

/// The filter `tojson`. The engine's version would print an undefined value as `null`, and would check the template's
/// work limit only after it has allocated the memory. Here the indent is a number, so `tojson(true)` indents
/// by one space, and not by two.
///
/// The result is safe only in JSON or YAML. A shell or nginx would expand a `$`, and Redis would misread
/// JSON's escapes. A password for such a file should have only letters and digits.
fn to_json(state: &State<'_, '_>, value: &Value, indent: Option<u8>, named: Kwargs) -> Result<Value, Error> {
    let indent = indent.or(named.get("indent")?);
    pay_for_json(state, value, indent.map_or(0, usize::from), 0)?;
    let json = filters::tojson(value, indent.map(Value::from), named)?;
    let mut escaped = String::from_utf8_lossy(&escape_json(json.to_string().as_bytes())).into_owned();
    for character in ODD_IN_YAML {
        escaped = escaped.replace(character, &format!("\\u{:04x}", u32::from(character)));
    }
    Ok(Value::from_safe_string(escaped))
}

fn pay_for_json(state: &State<'_, '_>, value: &Value, indent: usize, depth: usize) -> Result<(), Error> {
    require_defined(state, value)?;
    if depth > JSON_DEPTH_MAX {
        return Err(Error::new(ErrorKind::InvalidOperation, "the value of tojson is nested too deeply"));
    }
    let bytes = value.as_str().map_or(0, str::len) + indent * depth;
    state.consume_fuel(1 + (bytes / JSON_BYTES_PER_FUEL) as u64)?;

    if matches!(value.kind(), ValueKind::Seq | ValueKind::Map | ValueKind::Iterable) {
        for item in value.try_iter()? {
            pay_for_json(state, &item, indent, depth + 1)?;
            if value.kind() == ValueKind::Map {
                pay_for_json(state, &value.get_item(&item)?, indent, depth + 1)?;
            }
        }
    }
    Ok(())
}

/// The filter `from_json`. Its optional default replaces invalid JSON, so that one bad key does not block a whole list.
/// The strings and field names in the result are untrusted, like all values.
fn from_json(state: &mut State<'_, '_>, value: &Value, Rest(defaults): Rest<Value>) -> Result<Value, Error> {
    require_defined(state, value)?;
    let Some(text) = value.as_str() else {
        return Err(Error::new(ErrorKind::InvalidOperation, "from_json needs text"));
    };
    let fuel = FUEL_PER_OBJECT * text.matches('{').count() + text.matches(['[', ',']).count();
    state.consume_fuel(fuel as u64)?;

    // Some editors begin a file with a byte order mark.
    match (serde_json::from_str(text.trim_start_matches('\u{feff}')), &defaults[..]) {
        (_, [_, _, ..]) => Err(ErrorKind::TooManyArguments.into()),
        (Ok(json), _) => Ok(value_of_json(json)),
        (Err(_), [default]) => {
            note_invalid_json(state, text);
            Ok(default.clone())
        }
        (Err(_), []) => Err(Unprintable::NotJson(text.to_owned()).into()),
    }
}

fn value_of_json(json: Json) -> Value {
    match json {
        Json::Null => Value::from(()),
        Json::Bool(flag) => Value::from(flag),
        Json::Number(number) => number.as_i128().map_or_else(|| Value::from(number.as_f64()), Value::from),
        Json::String(text) => Value::from(text),
        Json::Array(items) => items.into_iter().map(value_of_json).collect(),
        Json::Object(mut fields) => {
            // Otherwise `default` would not apply, and the file would get the word None.
            fields.retain(|_, json| !json.is_null());
            Value::from_pairs(fields.into_iter().map(|(name, json)| (name, value_of_json(json))))
        }
    }
}
