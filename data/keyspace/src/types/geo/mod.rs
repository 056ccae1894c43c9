//! Positions on earth, stored as scores of sorted sets.
//!
//! A score is a 52-bit geohash: the longitude and latitude ranges are halved 26 times each,
//! and each bit selects one half. The bits alternate, beginning with the longitude. Scores with a common prefix lie in
//! the same rectangular *box* on the map.
//!
//! Distances use the haversine formula, which treats the earth as a sphere. Replies show distances to four decimal
//! places and coordinates at full precision. To produce the same digits as Redis, floating-point operations must run in
//! the same order.

mod area;
mod polygon;

pub use area::{SearchArea, SearchShape};
pub use polygon::Polygon;

use std::f64::consts::PI;

/// The maximum latitude of the Mercator projection (EPSG:900913).
const LATITUDE_MAX: f64 = 85.05112878;
const LONGITUDE_MAX: f64 = 180.0;
/// The number of bits per coordinate in a score.
const STEPS: u32 = 26;
const EARTH_RADIUS_METERS: f64 = 6_372_797.560856;
const RADIANS_PER_DEGREE: f64 = PI / 180.0;

/// A position in degrees.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Point {
    pub longitude: f64,
    pub latitude: f64,
}

impl Point {
    /// Creates a point. Returns `None` if the longitude or latitude is out of range.
    pub fn new(longitude: f64, latitude: f64) -> Option<Point> {
        let is_on_map = (-LONGITUDE_MAX..=LONGITUDE_MAX).contains(&longitude)
            && (-LATITUDE_MAX..=LATITUDE_MAX).contains(&latitude);
        is_on_map.then_some(Point { longitude, latitude })
    }

    /// Returns the score of this position.
    pub fn score(&self) -> f64 {
        GeohashCell::of(*self, STEPS, LATITUDE_MAX).bits as f64
    }

    /// Returns the center of a score's box. Any score is valid.
    pub fn from_score(score: f64) -> Point {
        let edges = GeohashCell { bits: to_bits(score), steps: STEPS }.edges();
        let middle = |min: f64, max: f64, most: f64| ((min + max) / 2.0).min(most).max(-most);
        Point {
            longitude: middle(edges.west, edges.east, LONGITUDE_MAX),
            latitude: middle(edges.south, edges.north, LATITUDE_MAX),
        }
    }

    /// Returns the standard geohash with eleven characters. The last one is always `0`, because the score has
    /// too few bits.
    pub fn text(&self) -> [u8; 11] {
        const ALPHABET: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";
        // Re-encode the position: standard geohashes cover latitudes up to ±90°, whereas scores stop at about ±85°.
        let bits = GeohashCell::of(*self, STEPS, 90.0).bits;
        std::array::from_fn(|at| match at {
            10 => ALPHABET[0],
            _ => ALPHABET[(bits >> (52 - 5 * (at + 1)) & 0x1f) as usize],
        })
    }

    /// Returns the distance in meters.
    pub fn distance(&self, other: &Point) -> f64 {
        let (from, to) = (self.radians(), other.radians());
        let v = ((to.longitude - from.longitude) / 2.0).sin();
        if v == 0.0 {
            return self.distance_of_latitudes(other);
        }
        let u = ((to.latitude - from.latitude) / 2.0).sin();
        let a = u * u + from.latitude.cos() * to.latitude.cos() * v * v;
        2.0 * EARTH_RADIUS_METERS * a.sqrt().asin()
    }

    /// Returns the distance in meters between the latitudes, ignoring the longitudes.
    pub fn distance_of_latitudes(&self, other: &Point) -> f64 {
        EARTH_RADIUS_METERS * (other.latitude * RADIANS_PER_DEGREE - self.latitude * RADIANS_PER_DEGREE).abs()
    }

    fn radians(&self) -> Point {
        Point { longitude: self.longitude * RADIANS_PER_DEGREE, latitude: self.latitude * RADIANS_PER_DEGREE }
    }
}

/// Converts a score to geohash bits. Out-of-range values give the same result as a C cast to `uint64_t` on x86.
fn to_bits(score: f64) -> u64 {
    const TWO_TO_63: f64 = (1u64 << 63) as f64;
    match score {
        _ if score >= 2.0 * TWO_TO_63 => 0,
        _ if score >= TWO_TO_63 => score as u64,
        _ if score >= -TWO_TO_63 => score as i64 as u64,
        _ => 1 << 63,
    }
}

/// A box on the map, identified by a geohash prefix with `steps` bits per coordinate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct GeohashCell {
    bits: u64,
    steps: u32,
}

/// The edges of a box, in degrees.
#[derive(Clone, Copy, Debug)]
struct BoundingBox {
    west: f64,
    east: f64,
    south: f64,
    north: f64,
}

impl GeohashCell {
    /// Returns the box that contains a position, on a map with the given maximum latitude.
    fn of(point: Point, steps: u32, latitude_max: f64) -> GeohashCell {
        let part = |value: f64, most: f64| {
            let offset = (value + most) / (most + most);
            // The result is not clamped, so the maximum coordinate maps to one past the last box.
            (offset * (1u64 << steps) as f64) as u32
        };
        let latitude = part(point.latitude, latitude_max);
        let longitude = part(point.longitude, LONGITUDE_MAX);
        GeohashCell { bits: interleave(latitude) | interleave(longitude) << 1, steps }
    }

    fn edges(&self) -> BoundingBox {
        let latitude = deinterleave(self.bits);
        let longitude = deinterleave(self.bits >> 1);
        let parts = (1u64 << self.steps) as f64;
        let edge = |part: u32, most: f64| -most + f64::from(part) / parts * (most + most);
        BoundingBox {
            west: edge(longitude, LONGITUDE_MAX),
            east: edge(longitude.wrapping_add(1), LONGITUDE_MAX),
            south: edge(latitude, LATITUDE_MAX),
            north: edge(latitude.wrapping_add(1), LATITUDE_MAX),
        }
    }
}

/// Spreads the bits out, moving bit `i` to bit `2 * i`.
fn interleave(bits: u32) -> u64 {
    let mut spread = u64::from(bits);
    for (shift, mask) in [
        (16, 0x0000_ffff_0000_ffff),
        (8, 0x00ff_00ff_00ff_00ff),
        (4, 0x0f0f_0f0f_0f0f_0f0f),
        (2, 0x3333_3333_3333_3333),
        (1, 0x5555_5555_5555_5555),
    ] {
        spread = (spread | spread << shift) & mask;
    }
    spread
}

/// Extracts the even-numbered bits. The inverse of `interleave`.
fn deinterleave(spread: u64) -> u32 {
    let mut bits = spread & 0x5555_5555_5555_5555;
    for (shift, mask) in [
        (1, 0x3333_3333_3333_3333),
        (2, 0x0f0f_0f0f_0f0f_0f0f),
        (4, 0x00ff_00ff_00ff_00ff),
        (8, 0x0000_ffff_0000_ffff),
        (16, 0x0000_0000_ffff_ffff),
    ] {
        bits = (bits | bits >> shift) & mask;
    }
    bits as u32
}

#[cfg(test)]
mod tests;
