//! Polygons, for BYPOLYGON. Their sides are straight lines in longitude and latitude, as in Valkey.

use super::{BoundingBox, LATITUDE_MAX, LONGITUDE_MAX, Point, RADIANS_PER_DEGREE};

/// A closed polygon. It need not be convex, and its sides may cross.
#[derive(Clone, PartialEq, Debug)]
pub struct Polygon {
    vertices: Vec<Point>,
}

impl Polygon {
    pub fn new(vertices: Vec<Point>) -> Polygon {
        Polygon { vertices }
    }

    /// Returns the center from which distances are measured: the mean of the vertices in 3D space, projected onto the
    /// sphere.
    pub fn center(&self) -> Point {
        let mut x = 0.0;
        let mut y = 0.0;
        let mut z = 0.0;
        for Point { longitude, latitude } in self.vertices.iter().map(Point::radians) {
            x += latitude.cos() * longitude.cos();
            y += latitude.cos() * longitude.sin();
            z += latitude.sin();
        }
        let longitude = f64::atan2(y, x);
        let latitude = f64::atan2(z, f64::sqrt(x * x + y * y));
        Point { longitude: longitude / RADIANS_PER_DEGREE, latitude: latitude / RADIANS_PER_DEGREE }
    }

    /// Returns the smallest box that contains the polygon.
    pub(super) fn bounds(&self) -> BoundingBox {
        let none = BoundingBox {
            west: LONGITUDE_MAX,
            east: -LONGITUDE_MAX,
            south: LATITUDE_MAX,
            north: -LATITUDE_MAX,
        };
        self.vertices.iter().fold(none, |edges, vertex| BoundingBox {
            west: edges.west.min(vertex.longitude),
            east: edges.east.max(vertex.longitude),
            south: edges.south.min(vertex.latitude),
            north: edges.north.max(vertex.latitude),
        })
    }

    /// Returns the distance from `center` to the farthest corner of [`Polygon::bounds`].
    pub(super) fn reach_meters(&self, center: Point) -> f64 {
        let BoundingBox { west, east, south, north } = self.bounds();
        let corners = [(west, north), (east, north), (west, south), (east, south)];
        let distances = corners.map(|(longitude, latitude)| center.distance(&Point { longitude, latitude }));
        distances.into_iter().fold(0.0, f64::max)
    }

    /// Returns whether `point` is inside the polygon, that is, whether a ray cast east from the point crosses an odd
    /// number of sides.
    pub(super) fn contains(&self, point: Point) -> bool {
        let is_crossed = |(a, b): &(&Point, &Point)| {
            let spans = (a.latitude > point.latitude) != (b.latitude > point.latitude);
            let offset =
                || (b.longitude - a.longitude) * (point.latitude - a.latitude) / (b.latitude - a.latitude);
            spans && point.longitude < offset() + a.longitude
        };
        let predecessors = self.vertices.last().into_iter().chain(&self.vertices);
        self.vertices.iter().zip(predecessors).filter(is_crossed).count() % 2 == 1
    }
}
