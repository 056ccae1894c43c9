use super::*;

const PALERMO: Point = Point { longitude: 13.361389, latitude: 38.115556 };
const CATANIA: Point = Point { longitude: 15.087269, latitude: 37.502669 };

fn decoded(point: Point) -> Point {
    Point::from_score(point.score())
}

#[test]
fn results_match_the_documentation_of_redis() {
    assert_eq!(PALERMO.score(), 3_479_099_956_230_698.0);
    assert_eq!(CATANIA.score(), 3_479_447_370_796_909.0);
    assert_eq!(&decoded(PALERMO).text(), b"sqc8b49rny0");
    assert_eq!(&decoded(CATANIA).text(), b"sqdtr74hyu0");
    assert_eq!(format!("{:.4}", decoded(PALERMO).distance(&decoded(CATANIA))), "166274.1516");
    let palermo = decoded(PALERMO);
    assert_eq!((palermo.longitude, palermo.latitude), (13.361389338970184, 38.1155563954963));
}

#[test]
fn positions_outside_the_map_are_invalid() {
    assert!(Point::new(180.0, 85.05112878).is_some());
    for (longitude, latitude) in
        [(180.1, 0.0), (0.0, 85.06), (-181.0, 0.0), (f64::INFINITY, 0.0), (0.0, f64::NAN)]
    {
        assert_eq!(Point::new(longitude, latitude), None);
    }
}

/// ZADD can create any score.
#[test]
fn every_score_has_a_position() {
    for score in [0.0, -1.0, 1e300, -1e300, f64::INFINITY, f64::NEG_INFINITY, 9.3e18, 1.9e19, 4.6e15] {
        let point = Point::from_score(score);
        assert!(Point::new(point.longitude, point.latitude).is_some(), "{score}: {point:?}");
    }
}

#[test]
fn coordinates_are_interleaved() {
    let mut rng = fastrand::Rng::with_seed(5);
    for _ in 0..1000 {
        let (x, y) = (rng.u32(..), rng.u32(..));
        let both = interleave(x) | interleave(y) << 1;
        assert_eq!((deinterleave(both), deinterleave(both >> 1)), (x, y));
    }
    assert_eq!(interleave(0b101), 0b10001);
}

fn random_point(rng: &mut fastrand::Rng) -> Point {
    // Half of the points are near to each other.
    let scale = if rng.bool() { 1.0 } else { 0.01 };
    Point {
        longitude: (rng.f64() * 2.0 - 1.0) * 180.0 * scale,
        latitude: (rng.f64() * 2.0 - 1.0) * 85.0 * scale,
    }
}

/// Each point of the shape is in exactly one box, and the fast decision is the same as that of the formula.
#[test]
fn an_area_contains_the_same_points_as_the_formula() {
    let mut rng = fastrand::Rng::with_seed(11);
    let mut inside = 0;
    for round in 0..300 {
        let center = random_point(&mut rng);
        let center = Point { latitude: center.latitude * 0.7, longitude: center.longitude * 0.7 };
        let radius = 10f64.powf(rng.f64() * 5.0 + 1.0);
        let shape = match round % 2 {
            0 => SearchShape::Circle { radius, unit_meters: 1.0 },
            _ => SearchShape::Rectangle { width: radius, height: radius * 0.7, unit_meters: 1.0 },
        };
        let area = SearchArea::new(center, &shape);
        let ranges: Vec<_> = area.ranges().collect();
        for _ in 0..300 {
            let angle = rng.f64() * 4.0;
            let near = (radius / 60_000.0) * rng.f64();
            let point = Point {
                longitude: (center.longitude + near * angle.sin()).clamp(-180.0, 180.0),
                latitude: (center.latitude + near * angle.cos()).clamp(-85.0, 85.0),
            };
            let score = point.score();
            let point = Point::from_score(score);
            let distance = center.distance(&point);
            let expected = match shape {
                SearchShape::Circle { radius, .. } => distance <= radius,
                SearchShape::Polygon(_) => unreachable!("no such shape was made"),
                SearchShape::Rectangle { width, height, .. } => {
                    let beside = Point { longitude: center.longitude, ..point };
                    point.distance(&beside) <= width / 2.0
                        && point.distance_of_latitudes(&center) <= height / 2.0
                }
            };
            assert_eq!(
                area.distance(score, true),
                expected.then_some(distance),
                "{center:?} {shape:?} {point:?}"
            );
            assert_eq!(area.distance(score, false).is_some(), expected);
            let boxes = ranges.iter().filter(|range| range.contains(score)).count();
            assert!(boxes <= 1 && (boxes == 1 || !expected), "{center:?} {shape:?} {point:?} in {boxes}");
            inside += usize::from(expected);
        }
    }
    assert!(inside > 10_000, "only {inside} were inside");
}

#[test]
fn no_point_is_missed_near_the_poles_and_the_edges_of_the_map() {
    let mut rng = fastrand::Rng::with_seed(12);
    let point = |rng: &mut fastrand::Rng| {
        let [longitude, latitude] = [LONGITUDE_MAX, LATITUDE_MAX].map(|most| {
            let share = [rng.f64(), 1.0 - rng.f64() / 10.0, 1.0 - rng.f64() / 100.0, 1.0][rng.usize(..4)];
            if rng.bool() { most * share } else { -most * share }
        });
        Point { longitude, latitude }
    };
    let around_pole = [(-90.0, -30.0), (90.0, -30.0), (90.0, 85.0), (-90.0, 85.0)];
    let mut inside = 0;
    for round in 0..1500 {
        let [width, height] = [(); 2].map(|()| 10f64.powf(rng.f64() * 3.5 + 4.0));
        let vertices = match round {
            0 => around_pole.map(|(longitude, latitude)| Point { longitude, latitude }),
            _ => [(); 4].map(|()| point(&mut rng)),
        };
        let polygon = Polygon::new(vertices.into());
        let (center, shape) = match round % 3 {
            0 => (polygon.center(), SearchShape::Polygon(polygon)),
            1 => (vertices[0], SearchShape::Circle { radius: width, unit_meters: 1.0 }),
            _ => (vertices[0], SearchShape::Rectangle { width, height, unit_meters: 1.0 }),
        };
        let area = SearchArea::new(center, &shape);
        for score in (0..200).map(|_| point(&mut rng).score()) {
            if area.distance(score, false).is_some() {
                let boxes = area.ranges().filter(|range| range.contains(score)).count();
                assert_eq!(boxes, 1, "{center:?} {shape:?} {:?}", Point::from_score(score));
                inside += 1;
            }
        }
    }
    assert!(inside > 20_000, "only {inside} were inside");
}

#[test]
fn extreme_shapes_do_no_harm() {
    for radius in [0.0, 1e-300, 1e9, 1e300, f64::INFINITY] {
        for center in [
            PALERMO,
            Point { longitude: 180.0, latitude: 85.05112878 },
            Point { longitude: -180.0, latitude: -85.0 },
        ] {
            for shape in [
                SearchShape::Circle { radius, unit_meters: 1609.34 },
                SearchShape::Rectangle { width: radius, height: 1.0, unit_meters: 0.3048 },
            ] {
                let area = SearchArea::new(center, &shape);
                assert!((1..=10).contains(&area.ranges().count()));
                for score in [0.0, -1.0, 1e300, f64::NEG_INFINITY, center.score()] {
                    let _ = area.distance(score, true);
                }
            }
        }
    }
}
