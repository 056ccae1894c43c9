//! Search areas: a shape, and the geohash boxes that cover it.
//!
//! A search covers the box that contains the center, and its eight neighbors. Their size is chosen so that
//! these nine boxes contain the shape. Boxes outside the shape are left out. The size and order of the boxes
//! match Redis, because they determine the order of unsorted results. Where Redis' boxes miss a part of the shape, as
//! they can near the poles, larger ones are used.

use super::{
    BoundingBox, EARTH_RADIUS_METERS, GeohashCell, LATITUDE_MAX, LONGITUDE_MAX, Point, Polygon,
    RADIANS_PER_DEGREE, STEPS,
};
use crate::types::zset::ScoreRange;
use std::f64::consts::FRAC_PI_2;

/// Half of the map's width at the equator.
const MERCATOR_MAX_METERS: f64 = 20_037_726.37;
/// The relative margin for rounding errors in the fast distance checks. Points within the margin use the full formula.
const TOLERANCE: f64 = 1e-9;

/// A shape with sizes in units of `unit_meters`.
#[derive(Clone, PartialEq, Debug)]
pub enum SearchShape {
    Circle {
        radius: f64,
        unit_meters: f64,
    },
    Rectangle {
        width: f64,
        height: f64,
        unit_meters: f64,
    },
    /// A polygon. It has no unit argument, so distances are reported in meters.
    Polygon(Polygon),
}

impl SearchShape {
    fn unit_meters(&self) -> f64 {
        match *self {
            SearchShape::Circle { unit_meters, .. } | SearchShape::Rectangle { unit_meters, .. } => {
                unit_meters
            }
            SearchShape::Polygon(_) => 1.0,
        }
    }

    /// Returns the distance from the center to the farthest point, in meters.
    fn reach_meters(&self, center: Point) -> f64 {
        match *self {
            SearchShape::Circle { radius, unit_meters } => radius * unit_meters,
            SearchShape::Rectangle { width, height, unit_meters } => {
                let (x, y) = (width / 2.0, height / 2.0);
                (x * x + y * y).sqrt() * unit_meters
            }
            SearchShape::Polygon(ref polygon) => polygon.reach_meters(center),
        }
    }

    /// Returns a box that contains the shape. Its longitudes continue beyond the edges of the map.
    fn bounds(&self, center: Point) -> BoundingBox {
        let angle = |meters: f64| (meters / EARTH_RADIUS_METERS).min(2.0 * FRAC_PI_2);
        let asin = |sine: f64| (sine < 1.0).then(|| sine.asin());
        let latitude = center.radians().latitude.abs();
        let (latitude_delta, longitude_delta) = match *self {
            SearchShape::Circle { radius, unit_meters } => {
                let radius = angle(radius * unit_meters);
                (radius, asin(radius.sin() / latitude.cos()).filter(|_| latitude + radius < FRAC_PI_2))
            }
            SearchShape::Rectangle { width, height, unit_meters } => {
                let [width, height] = [width, height].map(|side| angle(side * unit_meters / 2.0));
                let highest = (latitude + height).min(LATITUDE_MAX * RADIANS_PER_DEGREE);
                (height, asin((width / 2.0).sin() / highest.cos()).map(|half| 2.0 * half))
            }
            SearchShape::Polygon(ref polygon) => return polygon.bounds(),
        };
        let degrees = |radians: f64| radians / RADIANS_PER_DEGREE * (1.0 + TOLERANCE) + TOLERANCE;
        let longitude_delta = longitude_delta.map_or(LONGITUDE_MAX, degrees);
        BoundingBox {
            west: center.longitude - longitude_delta,
            east: center.longitude + longitude_delta,
            south: (center.latitude - degrees(latitude_delta)).max(-LATITUDE_MAX),
            north: (center.latitude + degrees(latitude_delta)).min(LATITUDE_MAX),
        }
    }

    /// Returns Redis' approximation of [`SearchShape::bounds`], which affects the size of the boxes.
    fn estimated_bounds(&self, center: Point) -> BoundingBox {
        // The distances from the center to the eastern and northern edge, in meters.
        let (width, height) = match *self {
            SearchShape::Circle { radius, unit_meters } => (unit_meters * radius, unit_meters * radius),
            SearchShape::Rectangle { width, height, unit_meters } => {
                (unit_meters * (width / 2.0), unit_meters * (height / 2.0))
            }
            SearchShape::Polygon(ref polygon) => return polygon.bounds(),
        };
        let latitude_delta = height / EARTH_RADIUS_METERS / RADIANS_PER_DEGREE;
        let longitude_delta = |latitude: f64| {
            width / EARTH_RADIUS_METERS / (latitude * RADIANS_PER_DEGREE).cos() / RADIANS_PER_DEGREE
        };
        // Use the edge nearer to the pole, where the same width spans more degrees of longitude.
        let delta = match center.latitude < 0.0 {
            true => longitude_delta(center.latitude - latitude_delta),
            false => longitude_delta(center.latitude + latitude_delta),
        };
        BoundingBox {
            west: center.longitude - delta,
            east: center.longitude + delta,
            south: center.latitude - latitude_delta,
            north: center.latitude + latitude_delta,
        }
    }
}

/// A search area: a shape around a center.
pub struct SearchArea<'s> {
    center: Point,
    shape: &'s SearchShape,
    /// The boxes to search. The first one contains the center. `None` for boxes outside the shape.
    cells: [Option<GeohashCell>; 9],
    /// Whether the shape reaches the highest longitude or latitude, whose scores are in no box.
    reaches_edge: bool,
    filter: CircleFilter,
}

/// Precomputed values that let most point-in-circle tests skip the expensive part of the haversine formula.
struct CircleFilter {
    center_radians: Point,
    center_cos: f64,
    radius_meters: f64,
    /// The haversine of the angular radius, or 2 (greater than any haversine) if the circle covers the whole earth.
    haversine: f64,
}

impl CircleFilter {
    fn new(center: Point, shape: &SearchShape) -> CircleFilter {
        let radius_meters = shape.reach_meters(center);
        let angle = radius_meters / EARTH_RADIUS_METERS;
        let haversine = if angle < std::f64::consts::PI { (angle / 2.0).sin().powi(2) } else { 2.0 };
        let center_radians = center.radians();
        CircleFilter { center_radians, center_cos: center_radians.latitude.cos(), radius_meters, haversine }
    }

    /// Returns the distance like [`Point::distance`], or `None` if it exceeds the radius. If `wanted` is false, the
    /// caller only needs a containment test, and 0 may be returned instead of the distance.
    fn distance(&self, center: &Point, point: Point, wanted: bool) -> Option<f64> {
        let to = point.radians();
        let latitude_delta = to.latitude - self.center_radians.latitude;
        let at_least_meters = EARTH_RADIUS_METERS * latitude_delta.abs();
        if at_least_meters > self.radius_meters * (1.0 + TOLERANCE) + TOLERANCE {
            return None;
        }
        let v = ((to.longitude - self.center_radians.longitude) / 2.0).sin();
        let distance = if v == 0.0 {
            center.distance_of_latitudes(&point)
        } else {
            let u = (latitude_delta / 2.0).sin();
            let a = u * u + self.center_cos * to.latitude.cos() * v * v;
            match () {
                () if a > self.haversine * (1.0 + TOLERANCE) => return None,
                () if !wanted && a < self.haversine * (1.0 - TOLERANCE) => return Some(0.0),
                () => 2.0 * EARTH_RADIUS_METERS * a.sqrt().asin(),
            }
        };
        // For points on opposite sides of the earth, rounding can make the distance NaN. Test with `>`, which is false
        // for NaN, so that these points count as inside, as in Redis.
        if distance > self.radius_meters { None } else { Some(distance) }
    }
}

impl<'s> SearchArea<'s> {
    pub fn new(center: Point, shape: &'s SearchShape) -> SearchArea<'s> {
        let bounds = shape.bounds(center);
        let reaches_edge = bounds.east.max(-bounds.west) >= LONGITUDE_MAX || bounds.north >= LATITUDE_MAX;
        SearchArea {
            center,
            shape,
            cells: cells(center, shape, bounds),
            reaches_edge,
            filter: CircleFilter::new(center, shape),
        }
    }

    /// Returns the ranges of scores to search, in order.
    pub fn ranges(&self) -> impl Iterator<Item = ScoreRange> + '_ {
        let mut last = None;
        let boxes = self.cells.iter().flatten().filter_map(move |&cell| {
            // In a very large area, opposite neighbors wrap around to the same box.
            let shift = 2 * (STEPS - cell.steps);
            (last.replace(cell) != Some(cell)).then_some((cell.bits << shift, (cell.bits + 1) << shift))
        });
        let edge = self.reaches_edge.then_some((1 << (2 * STEPS), 4 << (2 * STEPS)));
        boxes.chain(edge).map(|(min, max)| ScoreRange {
            min: min as f64,
            max: max as f64,
            min_exclusive: false,
            max_exclusive: true,
        })
    }

    /// Returns the distance from the center to a score's position, in the shape's unit, or `None` if it is outside the
    /// shape. If `wanted` is false, the caller only needs a containment test, and 0 may be returned instead of the
    /// distance.
    pub fn distance(&self, score: f64, wanted: bool) -> Option<f64> {
        let point = Point::from_score(score);
        let meters = match *self.shape {
            SearchShape::Circle { .. } => self.filter.distance(&self.center, point, wanted)?,
            SearchShape::Rectangle { width, height, unit_meters } => {
                if point.distance_of_latitudes(&self.center) > height * unit_meters / 2.0 {
                    return None;
                }
                let beside = Point { longitude: self.center.longitude, ..point };
                if point.distance(&beside) > width * unit_meters / 2.0 {
                    return None;
                }
                if wanted { self.center.distance(&point) } else { 0.0 }
            }
            SearchShape::Polygon(ref polygon) if !polygon.contains(point) => return None,
            SearchShape::Polygon(_) if wanted => self.center.distance(&point),
            SearchShape::Polygon(_) => 0.0,
        };
        Some(meters / self.shape.unit_meters())
    }
}

/// Returns the geohash precision, in bits per coordinate, at which nine boxes cover `reach_meters` at this latitude.
fn steps(reach_meters: f64, latitude: f64) -> u32 {
    if reach_meters == 0.0 {
        return STEPS;
    }
    let mut meters = reach_meters;
    let mut steps = 1;
    while meters < MERCATOR_MAX_METERS {
        meters *= 2.0;
        steps += 1;
    }
    // Boxes are narrower near the poles, so use a lower precision there.
    let narrower = i32::from(latitude.abs() > 66.0) + i32::from(latitude.abs() > 80.0);
    (steps - 2 - narrower).clamp(1, STEPS as i32) as u32
}

/// Returns the boxes to search: the center's, then north, south, east, west, north-east, north-west,
/// south-east, south-west.
fn cells(center: Point, shape: &SearchShape, bounds: BoundingBox) -> [Option<GeohashCell>; 9] {
    const DIRECTIONS: [(i32, i32); 9] =
        [(0, 0), (0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1)];
    // The highest coordinates are in no box, and the center of a polygon can be a pole.
    let inside = |value: f64, most: f64| value.clamp(-most, most - TOLERANCE);
    let center = Point {
        longitude: inside(center.longitude, LONGITUDE_MAX),
        latitude: inside(center.latitude, LATITUDE_MAX),
    };
    let cell_of = |steps| GeohashCell::of(center, steps, LATITUDE_MAX);
    let mut cell = cell_of(steps(shape.reach_meters(center), center.latitude));
    // If the center is near an edge of its box, the shape may extend beyond the neighboring box. In that case, use
    // larger boxes. Redis does this at most once.
    let estimate = shape.estimated_bounds(center);
    let falls_short = cell.moved(0, 1).edges().north < estimate.north
        || cell.moved(0, -1).edges().south > estimate.south
        || cell.moved(1, 0).edges().east < estimate.east
        || cell.moved(-1, 0).edges().west > estimate.west;
    if cell.steps > 1 && falls_short {
        cell = cell_of(cell.steps - 1);
    }
    while cell.steps > 1 && !cell.edges().covers_with_neighbors(bounds) {
        cell = cell_of(cell.steps - 1);
    }
    let (edges, steps) = (cell.edges(), cell.steps);
    let is_needed = |(east, north): (i32, i32)| {
        steps < 2
            || !(north < 0 && edges.south < bounds.south
                || north > 0 && edges.north > bounds.north
                || east < 0 && edges.west < bounds.west
                || east > 0 && edges.east > bounds.east)
    };
    DIRECTIONS.map(|direction| is_needed(direction).then(|| cell.moved(direction.0, direction.1)))
}

impl BoundingBox {
    /// Whether this box and its eight neighbors of the same size contain `other`.
    fn covers_with_neighbors(self, other: BoundingBox) -> bool {
        let (width, height) = (self.east - self.west, self.north - self.south);
        self.west - width <= other.west
            && self.east + width >= other.east
            && self.south - height <= other.south
            && self.north + height >= other.north
    }
}

impl GeohashCell {
    /// Returns the neighbor at an offset of -1, 0 or 1 boxes east and north, wrapping around at the map's edges.
    fn moved(&self, east: i32, north: i32) -> GeohashCell {
        const LONGITUDES: u64 = 0xaaaa_aaaa_aaaa_aaaa;
        const LATITUDES: u64 = 0x5555_5555_5555_5555;
        let unused = 64 - 2 * self.steps;
        // Increment or decrement one coordinate without deinterleaving. Including the other coordinate's mask makes
        // carries and borrows propagate across its bits.
        let count = |bits: u64, own: u64, other: u64, by: i32| {
            let other = other >> unused;
            let counted = match by {
                0 => return bits & own,
                1.. => (bits & own).wrapping_add(other + 1),
                _ => (bits & own | other).wrapping_sub(other + 1),
            };
            counted & (own >> unused)
        };
        let longitude = count(self.bits, LONGITUDES, LATITUDES, east);
        let latitude = count(self.bits, LATITUDES, LONGITUDES, north);
        GeohashCell { bits: longitude | latitude, steps: self.steps }
    }
}
