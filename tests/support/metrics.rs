//! Reads a page in the Prometheus text format, version 0.0.4. `scripts/check.sh alerts` also gives one to `promtool`.

use std::collections::BTreeMap;

/// A valid page.
#[derive(Debug, Default)]
pub struct Metrics {
    /// Each sample, by its name with its labels as written on the page: its value, and the type of its metric.
    samples: BTreeMap<String, (f64, String)>,
}

impl Metrics {
    /// Reads a page, and panics if it is not valid.
    pub fn parse(text: &str) -> Metrics {
        assert!(text.ends_with('\n'), "the last line has no end");
        let (mut page, mut families) = (Metrics::default(), Vec::new());
        for block in text.strip_prefix("# HELP ").expect("HELP comes first").split("\n# HELP ") {
            let mut lines = block.lines();
            let (family, help) = lines.next().and_then(|line| line.split_once(' ')).expect(block);
            let kind =
                lines.next().and_then(|line| line.strip_prefix(&format!("# TYPE {family} "))).expect(block);
            let is_plain = family.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'));
            assert!(is_plain && (family.starts_with("keva_") || family.starts_with("process_")), "{block}");
            assert!(!help.is_empty() && !families.contains(&family), "{block}");
            assert!(["counter", "gauge", "histogram"].contains(&kind), "{block}");
            assert_eq!(kind == "counter", family.ends_with("_total"), "{block}");
            families.push(family);
            let suffixes: &[&str] = if kind == "histogram" { &["_bucket", "_sum", "_count"] } else { &[""] };
            for line in lines {
                let (name, value) = line.rsplit_once(' ').expect(line);
                let value: f64 = value.parse().expect(line);
                assert!(
                    split(name).0.strip_prefix(family).is_some_and(|it| suffixes.contains(&it)),
                    "{line}"
                );
                assert!(value.is_finite() && (kind == "gauge" || value >= 0.0), "{line}");
                assert!(page.samples.insert(name.into(), (value, kind.into())).is_none(), "twice: {line}");
            }
        }
        page.check_histograms();
        page
    }

    /// Buckets count everything up to their end, and the last one counts everything.
    fn check_histograms(&self) {
        for (name, _) in self.samples().filter(|(name, _)| self.samples[*name].1 == "histogram") {
            let (bare, labels) = split(name);
            let (family, _) = bare.rsplit_once('_').expect(name);
            let labels =
                labels.rsplit_once("le=\"").map_or(labels, |(others, _)| others.trim_end_matches(','));
            let total = |suffix| self.value(format!("{family}{suffix}{{{labels}}}").trim_end_matches("{}"));
            let buckets = self.buckets(family, labels);
            assert!(
                buckets.is_sorted_by(|low, high| low.0 < high.0 && low.1 <= high.1),
                "{name}: {buckets:?}"
            );
            assert_eq!(buckets.last(), Some(&(f64::INFINITY, total("_count"))), "{name}");
            assert!(total("_sum") >= 0.0);
        }
    }

    /// The ends of a histogram's buckets, rising, and what they count.
    pub fn buckets(&self, family: &str, labels: &str) -> Vec<(f64, f64)> {
        let start = format!("{family}_bucket{{{labels}{}le=\"", if labels.is_empty() { "" } else { "," });
        let end = |name: &str| name.strip_prefix(&start)?.strip_suffix("\"}")?.parse::<f64>().ok();
        let mut buckets: Vec<_> =
            self.samples().filter_map(|(name, count)| Some((end(name)?, count))).collect();
        buckets.sort_by(|one, other| one.0.total_cmp(&other.0));
        buckets
    }

    /// The value of a sample, by its name with its labels as written on the page.
    pub fn sample(&self, name: &str) -> Option<f64> {
        self.samples.get(name).map(|(value, _)| *value)
    }

    /// The value of a sample that must be there.
    pub fn value(&self, name: &str) -> f64 {
        self.sample(name).unwrap_or_else(|| panic!("there is no {name} on the page"))
    }

    /// All samples, by their names with their labels as written on the page.
    pub fn samples(&self) -> impl Iterator<Item = (&str, f64)> {
        self.samples.iter().map(|(name, (value, _))| (name.as_str(), *value))
    }

    /// The samples that only grow: those of counters and histograms.
    pub fn growing(&self) -> impl Iterator<Item = (&str, f64)> {
        self.samples().filter(|(name, _)| self.samples[*name].1 != "gauge")
    }
}

/// The name of a sample, and its labels without the braces.
fn split(name: &str) -> (&str, &str) {
    name.split_once('{').map_or((name, ""), |(bare, rest)| (bare, rest.strip_suffix('}').expect(name)))
}
