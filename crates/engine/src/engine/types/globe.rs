//! Positions as interleaved cells of 52 bits, and distances between them, with Redis's constants.
//! Pure.

use crabcache_protocol::command::types::{LATITUDE_MAX, LONGITUDE_MAX};
use std::ops::RangeInclusive;

/// Bits of each coordinate.
const STEP: u32 = 26;
const EARTH_METRES: f64 = 6_372_797.560_856;
/// Most cells on each side of an area that is searched.
const CELLS_MAX: f64 = 3.0;

/// Longitude and latitude, in degrees.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Position {
    pub(super) longitude: f64,
    pub(super) latitude: f64,
}

/// Spreads the low 32 bits to the even places.
fn spread(value: u32) -> u64 {
    let mut x = u64::from(value);
    for (shift, mask) in [
        (16, 0x0000_FFFF_0000_FFFF),
        (8, 0x00FF_00FF_00FF_00FF),
        (4, 0x0F0F_0F0F_0F0F_0F0F),
        (2, 0x3333_3333_3333_3333),
        (1, 0x5555_5555_5555_5555),
    ] {
        x = (x | x << shift) & mask;
    }
    x
}

/// Takes the even places together.
fn gather(value: u64) -> u32 {
    let mut x = value & 0x5555_5555_5555_5555;
    for (shift, mask) in [
        (1, 0x3333_3333_3333_3333),
        (2, 0x0F0F_0F0F_0F0F_0F0F),
        (4, 0x00FF_00FF_00FF_00FF),
        (8, 0x0000_FFFF_0000_FFFF),
        (16, 0x0000_0000_FFFF_FFFF),
    ] {
        x = (x | x >> shift) & mask;
    }
    x as u32
}

/// The part of the way from −`max` to `max`, in `1 << STEP` steps.
fn cell(value: f64, max: f64) -> u32 {
    let cells = f64::from(1u32 << STEP);
    ((value + max) / (2.0 * max) * cells).clamp(0.0, cells - 1.0) as u32
}

fn centre(cell: u32, max: f64) -> f64 {
    let edge = |cell: f64| -max + cell / f64::from(1u32 << STEP) * (2.0 * max);
    ((edge(f64::from(cell)) + edge(f64::from(cell) + 1.0)) / 2.0).clamp(-max, max)
}

impl Position {
    /// The score that stands for the position.
    pub(super) fn score(self) -> f64 {
        self.cell(LATITUDE_MAX) as f64
    }

    fn cell(self, latitude_max: f64) -> u64 {
        let x = spread(cell(self.longitude, LONGITUDE_MAX));
        spread(cell(self.latitude, latitude_max)) | x << 1
    }

    /// The position that a score stands for.
    pub(super) fn of_score(score: f64) -> Position {
        let cell = score as u64;
        Position {
            longitude: centre(gather(cell >> 1), LONGITUDE_MAX),
            latitude: centre(gather(cell), LATITUDE_MAX),
        }
    }

    /// The usual geohash of 11 letters, whose latitudes go to the poles.
    pub(super) fn text(self) -> [u8; 11] {
        const LETTERS: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";
        let cell = self.cell(90.0);
        std::array::from_fn(|i| match 52u32.checked_sub(5 * (i as u32 + 1)) {
            Some(shift) => LETTERS[(cell >> shift & 0x1f) as usize],
            None => b'0',
        })
    }

    /// Metres to another position. The order of the operations decides the last digits, which
    /// STOREDIST stores.
    pub(super) fn distance(self, to: Position) -> f64 {
        let (a, b) = (self.latitude.to_radians(), to.latitude.to_radians());
        let v = ((to.longitude.to_radians() - self.longitude.to_radians()) / 2.0).sin();
        if v == 0.0 {
            return EARTH_METRES * (b - a).abs();
        }
        let u = ((b - a) / 2.0).sin();
        2.0 * EARTH_METRES * (u * u + a.cos() * b.cos() * v * v).sqrt().min(1.0).asin()
    }
}

/// The area of a search. Lengths are in metres.
pub(super) enum Area {
    Circle {
        centre: Position,
        radius: f64,
    },
    Box {
        centre: Position,
        width: f64,
        height: f64,
    },
    /// Its edges are straight on a map of longitudes and latitudes.
    Polygon {
        centre: Position,
        vertices: Vec<Position>,
    },
}

impl Area {
    /// Metres from the centre to a position, if that is inside.
    pub(super) fn distance_if_inside(&self, to: Position) -> Option<f64> {
        match *self {
            Area::Circle { centre, radius } => {
                Some(centre.distance(to)).filter(|metres| *metres <= radius)
            }
            Area::Box { centre, width, height } => {
                let across = Position { latitude: to.latitude, ..centre };
                let along = Position { longitude: to.longitude, ..centre };
                let is_inside =
                    to.distance(across) <= width / 2.0 && to.distance(along) <= height / 2.0;
                is_inside.then(|| centre.distance(to))
            }
            Area::Polygon { centre, ref vertices } => {
                encloses(vertices, to).then(|| centre.distance(to))
            }
        }
    }

    /// Ranges of scores that together contain all positions in the area.
    pub(super) fn cover(&self) -> Vec<RangeInclusive<f64>> {
        match *self {
            Area::Circle { centre, radius } => cover_around(centre, radius, radius),
            Area::Box { centre, width, height } => cover_around(centre, width / 2.0, height / 2.0),
            Area::Polygon { ref vertices, .. } => {
                let extent = |degrees: fn(&Position) -> f64| {
                    let widen = |(min, max): (f64, f64), one| (min.min(one), max.max(one));
                    vertices.iter().map(degrees).fold((f64::MAX, f64::MIN), widen)
                };
                cover_between(extent(|at| at.longitude), extent(|at| at.latitude))
            }
        }
    }
}

/// Whether a ray from a position to the east crosses an odd number of a polygon's edges.
fn encloses(vertices: &[Position], at: Position) -> bool {
    let edges = vertices.iter().zip(vertices.iter().cycle().skip(1));
    let crossed = edges.filter(|(a, b)| {
        let part = (at.latitude - a.latitude) / (b.latitude - a.latitude);
        (a.latitude > at.latitude) != (b.latitude > at.latitude)
            && at.longitude < a.longitude + part * (b.longitude - a.longitude)
    });
    crossed.count() % 2 == 1
}

/// Covers what is at most so many metres to either side of a position, and north or south of it.
fn cover_around(centre: Position, across: f64, along: f64) -> Vec<RangeInclusive<f64>> {
    let up = (along / EARTH_METRES).to_degrees();
    let (south, north) = (centre.latitude - up, centre.latitude + up);
    // Degrees of longitude are the shortest where the area is farthest from the equator.
    let shortest = south.abs().max(north.abs()).min(90.0).to_radians().cos();
    let aside = (across / EARTH_METRES / shortest.max(1e-9)).to_degrees() * 1.01;
    cover_between((centre.longitude - aside, centre.longitude + aside), (south, north))
}

/// Covers what is between two longitudes and two latitudes.
fn cover_between((west, east): (f64, f64), (south, north): (f64, f64)) -> Vec<RangeInclusive<f64>> {
    let wide = (east - west) / (2.0 * LONGITUDE_MAX);
    let high = (north - south) / (2.0 * LATITUDE_MAX);
    let cells = |steps: u32| f64::from(1u32 << steps);
    let fits = |steps: &u32| wide.max(high) * cells(*steps) <= CELLS_MAX - 1.0;
    let Some(steps) = (1..=STEP).rev().find(fits).filter(|_| wide < 0.5) else {
        return vec![0.0..=f64::MAX];
    };
    let of = |value: f64, max: f64| ((value + max) / (2.0 * max) * cells(steps)).floor() as i64;
    let last = (1i64 << steps) - 1;
    let rows = of(south, LATITUDE_MAX).clamp(0, last)..=of(north, LATITUDE_MAX).clamp(0, last);
    let columns = of(west, LONGITUDE_MAX)..=of(east, LONGITUDE_MAX);
    let mut found = Vec::new();
    for x in columns.map(|x| x.rem_euclid(last + 1) as u32) {
        for y in rows.clone() {
            let (cell, shift) = (spread(x) << 1 | spread(y as u32), 2 * (STEP - steps));
            found.push(cell << shift);
        }
    }
    found.sort_unstable();
    found.dedup();
    let size = 1u64 << (2 * (STEP - steps));
    found.iter().map(|from| *from as f64..=(from + size - 1) as f64).collect()
}

#[cfg(test)]
mod tests {
    use super::{Area, Position};

    const PALERMO: Position = Position { longitude: 13.361389, latitude: 38.115556 };
    const CATANIA: Position = Position { longitude: 15.087269, latitude: 37.502669 };

    #[test]
    fn the_example_of_redis() {
        let [a, b] = [PALERMO, CATANIA].map(|at| Position::of_score(at.score()));
        assert_eq!(PALERMO.score(), 3479099956230698.0);
        assert_eq!(format!("{:.4}", a.distance(b)), "166274.1516");
        assert_eq!(&a.text(), b"sqc8b49rny0");
        assert_eq!(&b.text(), b"sqdtr74hyu0");
    }

    #[test]
    fn what_is_near_is_covered() {
        let mut seed = 7u64;
        let mut random = || {
            seed = seed.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
            (seed >> 11) as f64 / (1u64 << 53) as f64
        };
        for _ in 0..20_000 {
            let mut at = || Position {
                longitude: random() * 360.0 - 180.0,
                latitude: random() * 170.0 - 85.0,
            };
            let (centre, to) = (at(), at());
            let metres = centre.distance(to) * 1.000_001;
            let cover = Area::Circle { centre, radius: metres }.cover();
            let score = to.score();
            assert!(cover.iter().any(|cells| cells.contains(&score)), "{centre:?} {to:?}");
        }
    }
}
