//! The results that `--record` keeps in a file: a line about the machine, then a table with tabs between its columns.

use crate::error::BenchError;
use crate::stats::median;
use std::fmt;
use std::fs;
use std::path::Path;

const HEAD: &str = "group\tfigure\tserver\tmedian\tmin\tmax";

/// One result of one server. Less is better.
#[derive(Clone, PartialEq, Debug)]
pub struct Metric {
    /// The name of the measured quantity, with its unit.
    pub group: String,
    /// The case, such as a command.
    pub name: String,
    pub server: String,
    pub median: f64,
    pub min: f64,
    pub max: f64,
}

impl Metric {
    /// Summarises the results of several runs. Returns `None` if there are none.
    pub fn of(group: &str, name: &str, server: &str, runs: &[f64]) -> Option<Metric> {
        Some(Metric {
            group: group.to_owned(),
            name: name.to_owned(),
            server: server.to_owned(),
            median: median(runs)?,
            min: runs.iter().copied().reduce(f64::min)?,
            max: runs.iter().copied().reduce(f64::max)?,
        })
    }

    fn parse(line: &str) -> Option<Metric> {
        let [group, name, server, median, min, max] = line.split('\t').collect::<Vec<_>>()[..] else {
            return None;
        };
        let number = |text: &str| text.parse().ok().filter(|value: &f64| value.is_finite() && *value >= 0.0);
        let (median, min, max) = (number(median)?, number(min)?, number(max)?);
        Some(Metric { group: group.into(), name: name.into(), server: server.into(), median, min, max })
    }
}

/// The content of a file of results.
#[derive(PartialEq, Debug)]
pub struct Metrics {
    pub machine: String,
    pub all: Vec<Metric>,
}

impl Metrics {
    pub fn read(path: &Path) -> Result<Metrics, BenchError> {
        let text = fs::read_to_string(path).map_err(BenchError::io(format!("reading {}", path.display())))?;
        Metrics::parse(&text)
            .ok_or_else(|| BenchError::Failed(format!("{} is not a file of --record", path.display())))
    }

    /// Reads the results of this machine, to add to them. Without a file, or with one of another machine, there are none.
    pub fn resume(path: &Path, machine: String) -> Result<Metrics, BenchError> {
        let earlier = path.exists().then(|| Metrics::read(path)).transpose()?;
        Ok(earlier
            .filter(|metrics| metrics.machine == machine)
            .unwrap_or(Metrics { machine, all: Vec::new() }))
    }

    pub fn write(&self, path: &Path) -> Result<(), BenchError> {
        fs::write(path, self.to_string()).map_err(BenchError::io(format!("writing {}", path.display())))
    }

    /// Adds results. They replace all earlier ones of their groups.
    pub fn replace(&mut self, new: Vec<Metric>) {
        let is_replaced = |old: &Metric| new.iter().any(|metric| metric.group == old.group);
        let place = self.all.iter().position(is_replaced).unwrap_or(self.all.len());
        self.all.retain(|old| !is_replaced(old));
        self.all.splice(place..place, new);
    }

    fn parse(text: &str) -> Option<Metrics> {
        let mut lines = text.lines();
        let machine = lines.next()?.strip_prefix("# ")?.to_owned();
        lines.next().filter(|&head| head == HEAD)?;
        Some(Metrics { machine, all: lines.map(Metric::parse).collect::<Option<_>>()? })
    }
}

impl fmt::Display for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "# {}\n{HEAD}", self.machine)?;
        for Metric { group, name, server, median, min, max } in &self.all {
            writeln!(f, "{group}\t{name}\t{server}\t{median:.3}\t{min:.3}\t{max:.3}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn metric(group: &str, runs: &[f64]) -> Metric {
        Metric::of(group, "SET", "redis 8.8.0", runs).unwrap()
    }

    #[test]
    fn a_file_is_read_as_it_was_written() {
        let metrics = Metrics { machine: "2 cores".into(), all: vec![metric("CPU, µs", &[3.0, 1.5, 2.25])] };
        let text = metrics.to_string();
        assert!(text.ends_with("CPU, µs\tSET\tredis 8.8.0\t2.250\t1.500\t3.000\n"));
        assert_eq!(Metrics::parse(&text), Some(metrics));
        assert_eq!(Metrics::parse(&text.replace("2.250", "NaN")), None);
        assert_eq!(Metrics::parse("# A heading\n\nSome text.\n"), None);
    }

    #[test]
    fn new_results_take_the_place_of_their_group() {
        let all = vec![metric("a", &[1.0]), metric("a", &[2.0]), metric("b", &[3.0])];
        let mut metrics = Metrics { machine: String::new(), all };
        metrics.replace(vec![metric("a", &[4.0])]);
        metrics.replace(vec![metric("c", &[5.0])]);
        assert_eq!(metrics.all, [metric("a", &[4.0]), metric("b", &[3.0]), metric("c", &[5.0])]);
    }
}
