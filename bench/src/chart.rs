//! `--chart`: draws recorded figures as SVG, with a panel for each group and a bar for each server.
//!
//! The chart has no background. Its colours have about the same contrast to white and to black.

use crate::metrics::{Metric, Metrics};
use std::fmt::{self, Write};

pub(crate) const TEXT_COLOUR: &str = "#78818c";
/// Orange, blue and grey can be told apart with each kind of colour blindness.
pub(crate) const SERVER_COLOURS: [&str; 5] = ["#e8710a", "#3b82d6", "#8d96a0", "#a371c7", "#2a9d8f"];

const MARGIN: usize = 12;
const PANEL_WIDTH: usize = 440;
const NAME_WIDTH: usize = 140;
const LONGEST_BAR: f64 = 240.0;
/// The distance between two bars of a figure.
const BAR_STEP: usize = 14;
const METRIC_GAP: usize = 9;
const TITLE_HEIGHT: usize = 36;
const LEGEND_HEIGHT: usize = 44;

pub fn draw(metrics: &Metrics) -> String {
    let mut chart = Chart { servers: distinct(&metrics.all, |metric| &metric.server), svg: String::new() };
    let height = chart.draw(metrics).expect("a String accepts all text");
    let width = 2 * PANEL_WIDTH + MARGIN;
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width}\" height=\"{height}\" \
         viewBox=\"0 0 {width} {height}\" font-family=\"sans-serif\" font-size=\"13\" fill=\"{TEXT_COLOUR}\">\n{}</svg>\n",
        chart.svg
    )
}

struct Chart<'a> {
    servers: Vec<&'a str>,
    svg: String,
}

impl Chart<'_> {
    /// Draws each panel below the shorter one of two columns. Returns the height.
    fn draw(&mut self, metrics: &Metrics) -> Result<usize, fmt::Error> {
        self.legend(&metrics.machine)?;
        let mut bottoms = [LEGEND_HEIGHT; 2];
        for group in distinct(&metrics.all, |metric| &metric.group) {
            let panel: Vec<Metric> = metrics.all.iter().filter(|it| it.group == group).cloned().collect();
            let column = usize::from(bottoms[1] < bottoms[0]);
            bottoms[column] = self.panel(group, &panel, MARGIN + column * PANEL_WIDTH, bottoms[column])?;
        }
        Ok(bottoms[0].max(bottoms[1]))
    }

    fn legend(&mut self, machine: &str) -> fmt::Result {
        for (index, server) in self.servers.clone().into_iter().enumerate() {
            let x = MARGIN + index * NAME_WIDTH;
            self.bar(x, 8, 22.0, server)?;
            self.text(x + 28, 19, "font-weight=\"bold\"", server)?;
        }
        self.text(MARGIN, 39, "", &format!("Shorter is better. Medians. {machine}."))
    }

    /// Draws the figures of a group, all to one scale that begins at 0. Returns the bottom of the panel.
    fn panel(&mut self, title: &str, metrics: &[Metric], x: usize, top: usize) -> Result<usize, fmt::Error> {
        self.text(x, top + TITLE_HEIGHT - 10, "font-weight=\"bold\" font-size=\"14\"", title)?;
        let largest = metrics.iter().map(|metric| metric.median).fold(f64::MIN_POSITIVE, f64::max);
        let mut y = top + TITLE_HEIGHT;
        for name in distinct(metrics, |metric| &metric.name) {
            let bars: Vec<&Metric> = metrics.iter().filter(|metric| metric.name == name).collect();
            self.text(x + NAME_WIDTH - 8, y + bars.len() * BAR_STEP / 2 + 4, "text-anchor=\"end\"", name)?;
            for metric in bars {
                let length = (metric.median / largest * LONGEST_BAR).max(1.0);
                self.bar(x + NAME_WIDTH, y, length, &metric.server)?;
                let end = x + NAME_WIDTH + length as usize;
                self.text(end + 5, y + 10, "font-size=\"12\"", &rounded(metric.median))?;
                y += BAR_STEP;
            }
            y += METRIC_GAP;
        }
        Ok(y)
    }

    fn bar(&mut self, x: usize, y: usize, length: f64, server: &str) -> fmt::Result {
        let index = self.servers.iter().position(|&known| known == server).unwrap_or(0);
        let (colour, height) = (SERVER_COLOURS[index % SERVER_COLOURS.len()], BAR_STEP - 2);
        writeln!(self.svg, r#"<rect x="{x}" y="{y}" width="{length:.1}" height="{height}" fill="{colour}"/>"#)
    }

    fn text(&mut self, x: usize, y: usize, attributes: &str, text: &str) -> fmt::Result {
        let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
        writeln!(self.svg, r#"<text x="{x}" y="{y}" {attributes}>{text}</text>"#)
    }
}

/// Returns the different values of a field, in the order of their first use.
fn distinct<'a>(metrics: &'a [Metric], field: impl Fn(&'a Metric) -> &'a String) -> Vec<&'a str> {
    let mut values = Vec::new();
    for value in metrics.iter().map(|metric| field(metric).as_str()) {
        if !values.contains(&value) {
            values.push(value);
        }
    }
    values
}

/// Formats a number with two or three significant digits.
fn rounded(value: f64) -> String {
    let decimals = match value {
        20.0.. => 0,
        2.0.. => 1,
        _ => 2,
    };
    format!("{value:.decimals$}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    #[test]
    fn bars_are_to_scale_and_names_stay_text() {
        let all = [("<a>", 1.0), ("b & c", 4.0)].map(|(server, run)| Metric::of("g", "SET", server, &[run]));
        let svg = draw(&Metrics { machine: "m".into(), all: all.into_iter().flatten().collect() });
        for part in [r#"width="60.0""#, r#"width="240.0""#, ">&lt;a&gt;<", ">b &amp; c<", ">1.00<", ">4.0<"] {
            assert!(svg.contains(part), "{part} is not in {svg}");
        }
    }

    #[test]
    fn the_chart_of_the_manual_shows_the_recorded_figures() {
        let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs");
        for name in ["benchmarks", "latency"] {
            let metrics = Metrics::read(&docs.join(format!("reference/{name}.tsv"))).unwrap();
            let chart = std::fs::read_to_string(docs.join(format!("images/{name}.svg"))).unwrap();
            assert_eq!(draw(&metrics), chart);
        }
    }
}
