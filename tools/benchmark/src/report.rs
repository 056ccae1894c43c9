//! Formats results like `redis-benchmark`.

use crate::latency::{DistributionRow, LatencyHistogram};
use crate::load::RequestTotals;
use crate::options::{BenchmarkOptions, OutputFormat};
use crate::topology::Master;
use std::fmt::{self, Display, Formatter};
use std::time::Duration;

pub(crate) const CSV_HEAD: &str = "\"test\",\"rps\",\"avg_latency_ms\",\"min_latency_ms\",\"p50_latency_ms\",\
                            \"p95_latency_ms\",\"p99_latency_ms\",\"max_latency_ms\"\n";

/// The result of a test.
pub(crate) struct TestMeasurement {
    pub requests: u64,
    pub elapsed: Duration,
    pub latencies: LatencyHistogram,
}

pub(crate) struct TestReport<'a> {
    pub title: &'a str,
    pub payload_bytes: usize,
    pub options: &'a BenchmarkOptions,
    pub masters: &'a [Master],
    pub measurement: TestMeasurement,
}

impl Display for TestReport<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let rate = per_second(self.measurement.requests, self.measurement.elapsed);
        let summary @ [_, _, p50, ..] = summary_ms(&self.measurement.latencies);
        match self.options.format {
            OutputFormat::Quiet => {
                writeln!(f, "{}: {rate:.2} requests per second, p50={p50:.3} msec", self.title)
            }
            OutputFormat::Csv => {
                let latencies = summary.map(|ms| format!("\"{ms:.3}\"")).join(",");
                writeln!(f, "\"{}\",\"{rate:.2}\",{latencies}", self.title.replace('"', "\"\""))
            }
            OutputFormat::Full => {
                self.write_conditions(f)?;
                write_steps(
                    f,
                    "Latency by percentile distribution",
                    self.measurement.latencies.by_percentile(),
                )?;
                write_steps(
                    f,
                    "Cumulative distribution of latencies",
                    self.measurement.latencies.by_latency(),
                )?;
                let names = ["avg", "min", "p50", "p95", "p99", "max"].map(|name| format!("{name:>9}"));
                writeln!(f, "\nSummary:\n  throughput summary: {rate:.2} requests per second")?;
                writeln!(f, "  latency summary (msec):\n    {}", names.join(" "))?;
                writeln!(f, "    {}", summary.map(|ms| format!("{ms:9.3}")).join(" "))
            }
        }
    }
}

impl TestReport<'_> {
    fn write_conditions(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let TestMeasurement { requests, elapsed, .. } = self.measurement;
        writeln!(f, "====== {} ======", self.title)?;
        writeln!(f, "  {requests} requests completed in {:.2} seconds", elapsed.as_secs_f64())?;
        writeln!(f, "  {} parallel clients", self.options.clients)?;
        writeln!(f, "  {} bytes payload", self.payload_bytes)?;
        writeln!(f, "  keep alive: {}", u8::from(self.options.keep_alive))?;
        if self.options.is_cluster {
            writeln!(f, "  cluster mode: yes ({} masters)", self.masters.len())?;
        }
        for (number, master) in self.masters.iter().enumerate() {
            let Some(persistence) = &master.node.persistence else { continue };
            let save = persistence.save.as_str();
            let appendonly = &persistence.appendonly;
            if self.options.is_cluster {
                writeln!(f, "  node [{number}] configuration:")?;
                writeln!(f, "    save: {}", if save.is_empty() { "NONE" } else { save })?;
                writeln!(f, "    appendonly: {appendonly}")?;
            } else {
                writeln!(f, "  host configuration \"save\": {save}")?;
                writeln!(f, "  host configuration \"appendonly\": {appendonly}")?;
            }
        }
        match self.options.threads {
            0 => writeln!(f, "  multi-thread: no"),
            threads => writeln!(f, "  multi-thread: yes\n  threads: {threads}"),
        }
    }
}

fn write_steps(f: &mut Formatter<'_>, heading: &str, steps: Vec<DistributionRow>) -> fmt::Result {
    writeln!(f, "\n{heading}:")?;
    steps.into_iter().try_for_each(|DistributionRow { percent, us, count }| {
        writeln!(f, "{percent:.3}% <= {:.3} milliseconds (cumulative count {count})", us as f64 / 1000.0)
    })
}

/// Returns the mean, minimum, p50, p95, p99 and maximum latencies.
fn summary_ms(latencies: &LatencyHistogram) -> [f64; 6] {
    let [p50, p95, p99] = [50.0, 95.0, 99.0].map(|percent| latencies.percentile_us(percent) as f64);
    [latencies.mean_us(), latencies.min_us() as f64, p50, p95, p99, latencies.max_us() as f64]
        .map(|us| us / 1000.0)
}

/// A snapshot of a running test's progress.
#[derive(Clone, Copy, Default)]
pub(crate) struct ProgressSample {
    pub elapsed: Duration,
    pub tally: RequestTotals,
}

impl ProgressSample {
    /// Returns the requests per second and the mean latency in milliseconds for the interval since `earlier`.
    fn since(self, earlier: ProgressSample) -> (f64, f64) {
        let requests = self.tally.requests - earlier.tally.requests;
        let sum_us = self.tally.latency_sum_us.wrapping_sub(earlier.tally.latency_sum_us);
        (
            per_second(requests, self.elapsed - earlier.elapsed),
            sum_us as f64 / 1000.0 / requests.max(1) as f64,
        )
    }
}

pub(crate) fn progress(title: &str, previous: ProgressSample, current: ProgressSample) -> String {
    let ((rate, ms), (overall_rate, overall_ms)) =
        (current.since(previous), current.since(ProgressSample::default()));
    format!("{title}: rps={rate:.1} (overall: {overall_rate:.1}) avg_msec={ms:.3} (overall: {overall_ms:.3})")
}

fn per_second(requests: u64, time: Duration) -> f64 {
    requests as f64 / time.max(Duration::from_micros(1)).as_secs_f64()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(format: OutputFormat) -> String {
        let mut latencies = LatencyHistogram::new(3);
        for (us, count) in [(203, 1), (510, 5), (620, 2), (2050, 1), (3500, 1)] {
            latencies.record(us, count);
        }
        let measurement = TestMeasurement { requests: 10, elapsed: Duration::from_millis(40), latencies };
        let options = &BenchmarkOptions { format, ..BenchmarkOptions::default() };
        TestReport { title: "echo \"a\"", payload_bytes: 3, options, masters: &[], measurement }.to_string()
    }

    #[test]
    fn the_short_formats_have_one_line() {
        assert_eq!(report(OutputFormat::Quiet), "echo \"a\": 250.00 requests per second, p50=0.511 msec\n");
        let row = r#""echo ""a""","250.00","0.954","0.200","0.511","3.503","3.503","3.503""#;
        assert_eq!(report(OutputFormat::Csv), format!("{row}\n"));
    }

    #[test]
    fn the_full_report_has_both_distributions() {
        let expected = "\
Latency by percentile distribution:
0.000% <= 0.207 milliseconds (cumulative count 1)
50.000% <= 0.511 milliseconds (cumulative count 6)
75.000% <= 0.623 milliseconds (cumulative count 8)
87.500% <= 2.055 milliseconds (cumulative count 9)
93.750% <= 3.503 milliseconds (cumulative count 10)
100.000% <= 3.503 milliseconds (cumulative count 10)

Cumulative distribution of latencies:
0.000% <= 0.103 milliseconds (cumulative count 0)
10.000% <= 0.207 milliseconds (cumulative count 1)
60.000% <= 0.607 milliseconds (cumulative count 6)
80.000% <= 0.703 milliseconds (cumulative count 8)
90.000% <= 2.103 milliseconds (cumulative count 9)
100.000% <= 4.103 milliseconds (cumulative count 10)

Summary:
  throughput summary: 250.00 requests per second
  latency summary (msec):
          avg       min       p50       p95       p99       max
        0.954     0.200     0.511     3.503     3.503     3.503
";
        assert_eq!(report(OutputFormat::Full).split_once("\n\n").unwrap().1, expected);
    }

    #[test]
    fn progress_shows_the_last_interval_and_the_whole_test() {
        let sample = |ms, requests, latency_sum_us| ProgressSample {
            elapsed: Duration::from_millis(ms),
            tally: RequestTotals { requests, latency_sum_us },
        };
        let line = progress("GET", sample(250, 100, 50_000), sample(500, 400, 80_000));
        assert_eq!(line, "GET: rps=1200.0 (overall: 800.0) avg_msec=0.100 (overall: 0.200)");
    }
}
