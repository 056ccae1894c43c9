//! Draws the throughput of each engine over its recall, as SVG.

use super::Engine;
use crate::chart::{SERVER_COLOURS, TEXT_COLOUR};

const LEFT: f64 = 60.0;
const WIDTH: f64 = 540.0;
const TOP: f64 = 36.0;
const HEIGHT: f64 = 260.0;
const LOWEST_RECALL: f64 = 0.8;

pub fn draw(engines: &[Engine]) -> String {
    let shown = |engine: &Engine| {
        let points = engine.points.iter().filter(|point| point.recall >= LOWEST_RECALL);
        points.map(|point| (point.recall, 1e6 / point.cpu_us)).collect::<Vec<_>>()
    };
    let fastest = engines.iter().flat_map(shown).map(|(_, rate)| rate).fold(1.0, f64::max);
    let step = (fastest / 5000.0).ceil() * 1000.0;
    let x = |recall: f64| LEFT + (recall - LOWEST_RECALL) / (1.0 - LOWEST_RECALL) * WIDTH;
    let y = |rate: f64| TOP + HEIGHT * (1.0 - rate / (5.0 * step));
    let text = |x: f64, y: f64, anchor: &str, colour: &str, text: &str| {
        format!(r#"<text x="{x:.0}" y="{y:.0}" text-anchor="{anchor}" fill="{colour}">{text}</text>"#)
    };
    let grid = |path: String| format!(r#"<path d="{path}" stroke="{TEXT_COLOUR}" stroke-opacity="0.3"/>"#);
    let mut lines = vec![
        r#"<svg xmlns="http://www.w3.org/2000/svg" width="620" height="340" viewBox="0 0 620 340" font-family="sans-serif" font-size="13">"#
            .to_owned(),
        text(8.0, 18.0, "start", TEXT_COLOUR, "Queries per CPU second. Higher is better."),
        text(LEFT + WIDTH / 2.0, TOP + HEIGHT + 36.0, "middle", TEXT_COLOUR, "recall@10"),
    ];
    for rate in (0..=5).map(|steps| f64::from(steps) * step) {
        lines.push(grid(format!("M{LEFT} {:.0}h{WIDTH}", y(rate))));
        lines.push(text(LEFT - 6.0, y(rate) + 4.0, "end", TEXT_COLOUR, &rate.to_string()));
    }
    for recall in [LOWEST_RECALL, 0.85, 0.9, 0.95, 1.0] {
        lines.push(grid(format!("M{:.0} {TOP}v{HEIGHT}", x(recall))));
        lines.push(text(x(recall), TOP + HEIGHT + 18.0, "middle", TEXT_COLOUR, &recall.to_string()));
    }
    for (at, (engine, colour)) in engines.iter().zip(SERVER_COLOURS.iter().cycle()).enumerate() {
        let points: Vec<_> =
            shown(engine).iter().map(|&(recall, rate)| format!("{:.0},{:.0}", x(recall), y(rate))).collect();
        let points = points.join(" ");
        lines
            .push(format!(r#"<polyline points="{points}" fill="none" stroke="{colour}" stroke-width="2"/>"#));
        lines.push(text(LEFT + WIDTH - 8.0, TOP + 18.0 * (at + 1) as f64, "end", colour, &engine.name));
    }
    lines.join("\n") + "\n</svg>\n"
}
