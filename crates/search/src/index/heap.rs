//! Measures allocations, and keeps the spare capacity of vectors small.

/// The memory that an allocation of this size takes.
pub(crate) fn allocation(bytes: usize) -> usize {
    bytes.next_multiple_of(16)
}

/// The memory of a vector's buffer.
pub(crate) fn buffer<T>(items: &Vec<T>) -> usize {
    allocation(items.capacity() * size_of::<T>())
}

/// The items by which a full vector of this length grows.
fn growth<T>(len: usize) -> usize {
    (len / 4).max(16 / size_of::<T>()).max(1)
}

/// The capacity for a copy of a vector: its own, unless that is more than growth would have left.
pub(super) fn needed_capacity<T>(items: &Vec<T>) -> usize {
    let (len, capacity) = (items.len(), items.capacity());
    if capacity > len + growth::<T>(len) { len.max(1) } else { capacity }
}

/// Inserts an item. A full vector grows by a quarter instead of doubling.
pub(crate) fn insert<T>(items: &mut Vec<T>, at: usize, item: T) {
    if items.len() == items.capacity() {
        items.reserve_exact(growth::<T>(items.len()));
    }
    items.insert(at, item);
}

/// Frees the spare capacity of a vector that is at most 40 % full.
pub(crate) fn trim<T>(items: &mut Vec<T>) {
    if items.len() * 5 <= items.capacity() * 2 {
        items.shrink_to_fit();
    }
}
