//! The types that a command accepts as arguments.

/// Text, bytes or a number, for [`Command::arg`](crate::Command::arg).
///
/// The compiler infers `Kind`. Without it, the implementations for numbers would conflict with the
/// one for all `AsRef<[u8]>`.
pub trait Argument<Kind: ?Sized> {
    /// The bytes that are sent.
    fn to_argument(&self) -> Vec<u8>;
}

impl<T: AsRef<[u8]>> Argument<[u8]> for T {
    fn to_argument(&self) -> Vec<u8> {
        self.as_ref().to_vec()
    }
}

macro_rules! numbers {
    ($($number:ty)*) => {$(
        impl Argument<$number> for $number {
            fn to_argument(&self) -> Vec<u8> {
                self.to_string().into_bytes()
            }
        }

        impl Argument<$number> for &$number {
            fn to_argument(&self) -> Vec<u8> {
                self.to_string().into_bytes()
            }
        }
    )*};
}

numbers!(i8 i16 i32 i64 i128 isize u8 u16 u32 u64 u128 usize f32 f64);
