//! Renders line charts as SVG, with the panels stacked vertically.

use std::fmt::Write as _;

const WIDTH: f64 = 960.0;
const PANEL: f64 = 240.0;
const LEFT: f64 = 80.0;
const RIGHT: f64 = 150.0;
const TOP: f64 = 34.0;
const BOTTOM: f64 = 30.0;
const COLORS: [&str; 8] =
    ["#1f77b4", "#d62728", "#2ca02c", "#ff7f0e", "#9467bd", "#8c564b", "#17becf", "#7f7f7f"];

/// One chart of a page.
#[derive(Debug, Clone, Default)]
pub struct Panel {
    /// The heading above the chart.
    pub title: String,
    /// The name of the horizontal axis.
    pub x: String,
    /// Whether the vertical axis is logarithmic. If so, non-positive values are omitted.
    pub logarithmic: bool,
    /// Whether the horizontal axis is logarithmic. Its values must be positive, and each point gets a marker.
    pub logarithmic_x: bool,
    /// Whether points get markers instead of a connecting line.
    pub scatter: bool,
    /// The data series.
    pub lines: Vec<Line>,
}

/// One line of a chart.
#[derive(Debug, Clone, Default)]
pub struct Line {
    /// Its name in the legend.
    pub name: String,
    /// Its points, from left to right.
    pub points: Vec<(f64, f64)>,
}

/// Renders the panels as one SVG document.
#[must_use]
pub fn page(title: &str, panels: &[Panel]) -> String {
    let height = 30.0 + PANEL * panels.len() as f64;
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" font-family=\"sans-serif\" font-size=\"12\">\n\
         <rect width=\"{WIDTH}\" height=\"{height}\" fill=\"white\"/>\n\
         <text x=\"{LEFT}\" y=\"20\" font-size=\"15\" font-weight=\"bold\">{}</text>\n",
        escape(title)
    );

    for (index, panel) in panels.iter().enumerate() {
        let _ = writeln!(svg, "<g transform=\"translate(0 {})\">", 30.0 + PANEL * index as f64);
        panel.draw(&mut svg);
        svg.push_str("</g>\n");
    }

    svg.push_str("</svg>\n");
    svg
}

impl Panel {
    fn draw(&self, svg: &mut String) {
        let frame = Frame::fit(self);
        let _ =
            writeln!(svg, "<text x=\"{LEFT}\" y=\"24\" font-weight=\"bold\">{}</text>", escape(&self.title));
        frame.draw_axes(&self.x, svg);

        for (index, (line, color)) in self.lines.iter().zip(COLORS.iter().cycle()).enumerate() {
            frame.draw_line(line, color, self.scatter, svg);
            let x = WIDTH - RIGHT + 12.0;
            let y = TOP + 10.0 + 18.0 * index as f64;
            let _ = writeln!(
                svg,
                "<rect x=\"{x}\" y=\"{}\" width=\"14\" height=\"4\" fill=\"{color}\"/><text x=\"{}\" y=\"{}\">{}</text>",
                y - 5.0,
                x + 20.0,
                y,
                escape(&line.name)
            );
        }
    }
}

/// Maps data values to coordinates in a panel.
struct Frame {
    logarithmic: bool,
    logarithmic_x: bool,
    x: (f64, f64),
    y: (f64, f64),
}

impl Frame {
    fn fit(panel: &Panel) -> Self {
        let points = || panel.lines.iter().flat_map(|line| line.points.iter().copied());
        let mut left = f64::INFINITY;
        let mut right = f64::NEG_INFINITY;
        let mut min_y = f64::INFINITY;
        let mut max_y = f64::NEG_INFINITY;
        for (x, y) in points().filter(|(_, y)| !panel.logarithmic || *y > 0.0) {
            let x = if panel.logarithmic_x { x.log10() } else { x };
            (left, right) = (left.min(x), right.max(x));
            (min_y, max_y) = (min_y.min(y), max_y.max(y));
        }
        if !(left.is_finite() && min_y.is_finite()) {
            (left, right, min_y, max_y) = (0.0, 1.0, 1.0, 1.0);
        }

        let y = if panel.logarithmic {
            (min_y.log10().floor(), max_y.log10().ceil().max(min_y.log10().floor() + 1.0))
        } else {
            (
                0.0,
                tick_step(max_y.max(1e-9) / 4.0)
                    * (max_y.max(1e-9) / tick_step(max_y.max(1e-9) / 4.0)).ceil(),
            )
        };
        if panel.logarithmic_x {
            (left, right) = (left.floor(), right.ceil());
        }

        Self {
            logarithmic: panel.logarithmic,
            logarithmic_x: panel.logarithmic_x,
            x: (left, right.max(left + 1e-9)),
            y,
        }
    }

    fn coordinates(&self, x: f64, y: f64) -> (f64, f64) {
        let y = if self.logarithmic { y.log10() } else { y };
        let x = if self.logarithmic_x { x.log10() } else { x };
        let x_fraction = (x - self.x.0) / (self.x.1 - self.x.0);
        let y_fraction = (y - self.y.0) / (self.y.1 - self.y.0);
        (LEFT + x_fraction * (WIDTH - LEFT - RIGHT), PANEL - BOTTOM - y_fraction * (PANEL - TOP - BOTTOM))
    }

    fn draw_axes(&self, name: &str, svg: &mut String) {
        for value in self.ticks() {
            let (_, y) = self.coordinates(self.x.0, value);
            let right = WIDTH - RIGHT;
            let text = format_tick(value);
            let _ = writeln!(
                svg,
                "<line x1=\"{LEFT}\" x2=\"{right}\" y1=\"{y:.1}\" y2=\"{y:.1}\" stroke=\"#ddd\"/>\
                 <text x=\"{}\" y=\"{:.1}\" text-anchor=\"end\">{text}</text>",
                LEFT - 8.0,
                y + 4.0
            );
        }

        let spacing = if self.logarithmic_x { 1.0 } else { tick_step((self.x.1 - self.x.0) / 8.0) };
        let mut value = (self.x.0 / spacing).ceil() * spacing;
        while value <= self.x.1 {
            let x = LEFT + (value - self.x.0) / (self.x.1 - self.x.0) * (WIDTH - LEFT - RIGHT);
            let _ = writeln!(
                svg,
                "<text x=\"{x:.1}\" y=\"{}\" text-anchor=\"middle\">{}</text>",
                PANEL - 12.0,
                format_tick(if self.logarithmic_x { 10f64.powf(value) } else { value })
            );
            value += spacing;
        }

        let _ = writeln!(
            svg,
            "<text x=\"{}\" y=\"{}\">{}</text>",
            WIDTH - RIGHT + 24.0,
            PANEL - 12.0,
            escape(name)
        );
    }

    fn ticks(&self) -> Vec<f64> {
        let mut ticks = Vec::new();
        if self.logarithmic {
            let mut exponent = self.y.0;
            while exponent <= self.y.1 {
                ticks.push(10f64.powf(exponent));
                exponent += 1.0;
            }
        } else {
            let spacing = tick_step(self.y.1 / 4.0).max(1e-9);
            let mut value = 0.0;
            while value <= self.y.1 + spacing / 2.0 && ticks.len() < 20 {
                ticks.push(value);
                value += spacing;
            }
        }
        ticks
    }

    fn draw_line(&self, line: &Line, color: &str, scatter: bool, svg: &mut String) {
        let mut points = String::new();
        for (x, y) in line.points.iter().filter(|(_, y)| !self.logarithmic || *y > 0.0) {
            let (x, y) = self.coordinates(*x, *y);
            let _ = write!(points, "{x:.1},{y:.1} ");
            if self.logarithmic_x || scatter {
                let _ = writeln!(svg, "<circle cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"3\" fill=\"{color}\"/>");
            }
        }

        if scatter {
            return;
        }

        let _ = writeln!(
            svg,
            "<polyline fill=\"none\" stroke=\"{color}\" stroke-width=\"1.5\" points=\"{}\"/>",
            points.trim_end()
        );
    }
}

/// Rounds `minimum` up to 1, 2 or 5 times a power of ten.
fn tick_step(minimum: f64) -> f64 {
    let power = 10f64.powf(minimum.max(1e-9).log10().floor());
    [1.0, 2.0, 5.0, 10.0]
        .into_iter()
        .map(|factor| factor * power)
        .find(|step| *step >= minimum * 0.999)
        .unwrap_or(power)
}

fn format_tick(value: f64) -> String {
    match value.abs() {
        v if v >= 1e6 => format!("{}M", trimmed(value / 1e6)),
        v if v >= 1e3 => format!("{}k", trimmed(value / 1e3)),
        _ => trimmed(value),
    }
}

fn trimmed(value: f64) -> String {
    let text = format!("{value:.4}");
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn panel(logarithmic: bool, points: &[(f64, f64)]) -> Panel {
        let lines = vec![Line { name: "a<b".into(), points: points.to_vec() }];
        Panel { title: "t".into(), x: "s".into(), logarithmic, lines, ..Panel::default() }
    }

    #[test]
    fn every_coordinate_is_finite_and_inside_the_page() {
        for logarithmic in [false, true] {
            for points in
                [&[][..], &[(0.0, 0.0)], &[(3.0, 7.0)], &[(0.0, 0.002), (1.0, 0.0), (90.0, 123_456.0)]]
            {
                let svg = page("a & b", &[panel(logarithmic, points)]);
                assert!(!svg.contains("NaN") && !svg.contains("inf"), "{svg}");
                let line = svg.split("points=\"").nth(1).unwrap().split('"').next().unwrap();
                for place in line.split([' ', ',']).filter(|coordinate| !coordinate.is_empty()) {
                    assert!((0.0..=WIDTH).contains(&place.parse::<f64>().unwrap()), "{line}");
                }
            }
        }
    }

    #[test]
    fn a_logarithmic_x_axis_spaces_powers_of_ten_evenly() {
        let points = [(10.0, 1.0), (100.0, 1.0), (1000.0, 1.0)];
        let svg = page("", &[Panel { logarithmic_x: true, ..panel(false, &points) }]);
        for expected in ["cx=\"80.0\"", "cx=\"445.0\"", "cx=\"810.0\"", ">100<", ">1k<"] {
            assert!(svg.contains(expected), "{expected}: {svg}");
        }
    }

    #[test]
    fn text_is_escaped() {
        let svg = page("a & b", &[panel(false, &[])]);
        assert!(svg.contains("a &amp; b") && svg.contains("a&lt;b"));
    }

    #[test]
    fn ticks_are_abbreviated_and_rounded() {
        assert_eq!(
            [format_tick(0.5), format_tick(1500.0), format_tick(2e6), format_tick(10.0)],
            ["0.5", "1.5k", "2M", "10"]
        );
        assert_eq!([tick_step(0.3), tick_step(1.0), tick_step(130.0)], [0.5, 1.0, 200.0]);
    }
}
