//! Makes Luau turn numbers into strings as Lua 5.1 does, with 14 significant digits.
//!
//! Luau has no setting for that, but `..`, `tostring`, `table.concat` and every other conversion
//! call one function in `lnumprint.cpp`. This module defines both functions of that file under
//! their C++ names, so the linker does not take the file from Luau's static library. If a new
//! version of Luau adds a function to the file, linking fails. If it renames one, the tests fail.

use crate::number::{self, TEXT_BYTES_MAX, Text};

/// `LUAI_MAXINT2STR`, the smaller of the buffers that Luau passes.
const BUFFER_BYTES: usize = 30;
const _: () = assert!(TEXT_BYTES_MAX <= BUFFER_BYTES);

/// `char* luai_num2str(char*, double)`.
///
/// # Safety
/// See [`write`].
// SAFETY: the name encodes this signature.
#[unsafe(export_name = "_Z12luai_num2strPcd")]
unsafe extern "C" fn write_number(buffer: *mut u8, value: f64) -> *mut u8 {
    // SAFETY: the caller's guarantees are the same.
    unsafe { write(buffer, &number::text(value)) }
}

/// `char* luai_int2str(char*, int64_t)`, where `int64_t` is `long` or `long long`.
///
/// # Safety
/// See [`write`].
// SAFETY: the name encodes this signature.
#[cfg_attr(
    all(target_pointer_width = "64", not(target_vendor = "apple")),
    unsafe(export_name = "_Z12luai_int2strPcl")
)]
#[cfg_attr(
    not(all(target_pointer_width = "64", not(target_vendor = "apple"))),
    unsafe(export_name = "_Z12luai_int2strPcx")
)]
unsafe extern "C" fn write_integer(buffer: *mut u8, value: i64) -> *mut u8 {
    // SAFETY: the caller's guarantees are the same.
    unsafe { write(buffer, &number::integer(value)) }
}

/// Copies the text to the buffer and returns its end.
///
/// # Safety
/// The buffer has at least [`BUFFER_BYTES`] bytes.
unsafe fn write(buffer: *mut u8, text: &Text) -> *mut u8 {
    // SAFETY: no text is longer than the buffer.
    unsafe {
        buffer.copy_from_nonoverlapping(text.as_ptr(), text.len());
        buffer.add(text.len())
    }
}
