//! Circles on the surface of the Earth.

/// The radius that GEODIST uses.
const EARTH_METRES: f64 = 6_372_797.560_856;

#[derive(Clone, Copy)]
pub(super) struct Circle {
    pub longitude: f64,
    pub latitude: f64,
    pub metres: f64,
}

impl Circle {
    /// The lowest and highest latitude within the circle, with a margin for rounding.
    pub(super) fn latitudes(self) -> (f64, f64) {
        let degrees = (self.metres / EARTH_METRES).to_degrees() + 1e-6;
        (self.latitude - degrees, self.latitude + degrees)
    }

    pub(super) fn contains(self, longitude: f64, latitude: f64) -> bool {
        metres_between((self.longitude, self.latitude), (longitude, latitude)) <= self.metres
    }
}

/// Each point is a longitude and a latitude.
pub(crate) fn metres_between(from: (f64, f64), to: (f64, f64)) -> f64 {
    let haversine = |degrees: f64| (degrees.to_radians() / 2.0).sin().powi(2);
    let cosines = to.1.to_radians().cos() * from.1.to_radians().cos();
    let central = haversine(to.1 - from.1) + cosines * haversine(to.0 - from.0);
    2.0 * EARTH_METRES * central.sqrt().min(1.0).asin()
}
