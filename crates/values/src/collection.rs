//! A collection of any size that is being built or changed.

use crate::edits::Edit;
use crate::run::Packed;
use crate::{Kind, Large, View};

/// A small or large collection. It becomes large when it outgrows the packed form.
#[derive(Clone, Debug)]
pub enum Collection {
    /// Packed.
    Small(Packed),
    /// With memory of its own.
    Large(Large),
}

impl Collection {
    /// An empty collection. `seed` decides the order of large sets and hashes.
    pub fn new(kind: Kind, seed: u64) -> Collection {
        match kind {
            Kind::Stream => Collection::Large(Large::new(Packed::new(kind), kind, seed)),
            Kind::List | Kind::Set | Kind::Sorted | Kind::Hash => {
                Collection::Small(Packed::new(kind))
            }
        }
    }

    /// A copy of what is read. A large one shares its memory until one of them changes.
    pub fn of(view: View<'_>) -> Collection {
        match view.as_large() {
            Some(large) => Collection::Large(large.clone()),
            None => {
                let mut run = Vec::new();
                view.write_run(&mut run);
                Collection::Small(Packed::from_run(view.kind(), &run))
            }
        }
    }

    /// Applies one change.
    pub fn apply(&mut self, edit: &Edit<'_>, seed: u64) {
        match self {
            Collection::Small(packed) => {
                packed.apply(edit);
                if !packed.fits() {
                    let kind = packed.kind();
                    let packed = std::mem::replace(packed, Packed::new(kind));
                    *self = Collection::Large(Large::new(packed, kind, seed));
                }
            }
            Collection::Large(large) => large.apply(edit),
        }
    }

    /// Whether there are no elements. A stream without entries is not empty.
    pub fn is_empty(&self) -> bool {
        match self {
            Collection::Small(packed) => packed.is_empty(),
            Collection::Large(large) => large.is_empty(),
        }
    }

    /// Reads it.
    pub fn view(&self) -> View<'_> {
        match self {
            Collection::Small(packed) => packed.view(),
            Collection::Large(large) => large.view(),
        }
    }
}
