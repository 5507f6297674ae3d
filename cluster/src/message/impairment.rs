//! The encoding of a node's report about its faults.

use super::bytes::{Reader, Writer};
use super::{MessageError, NODES_MAX};
use crate::liveness::{Fault, Fitness, Impairment};

pub(super) fn put(to: &mut Writer<'_>, report: &Impairment) {
    to.u8(match report.fitness {
        Fitness::Fit => 0,
        Fitness::Faulty(_) => 1,
        Fitness::Withdrawn(_) => 2,
        Fitness::Recovering => 3,
    });
    match report.fitness.fault() {
        None => {}
        Some(Fault::DiskStalled) => to.u8(0),
        Some(Fault::LogFailing) => to.u8(1),
        Some(Fault::DataPortCut) => to.u8(2),
    }
    to.list(&report.broken_links, |to, (node, ms)| {
        to.node(*node);
        to.u64(*ms);
    });
}

pub(super) fn take(from: &mut Reader<'_>) -> Result<Impairment, MessageError> {
    let fitness = match from.u8()? {
        0 => Fitness::Fit,
        1 => Fitness::Faulty(take_fault(from)?),
        2 => Fitness::Withdrawn(take_fault(from)?),
        3 => Fitness::Recovering,
        _ => return Err(MessageError::Field),
    };
    let broken_links = from.list(NODES_MAX, |from| Ok((from.node()?, from.u64()?)))?;
    Ok(Impairment { fitness, broken_links, keeps_failing: false })
}

fn take_fault(from: &mut Reader<'_>) -> Result<Fault, MessageError> {
    match from.u8()? {
        0 => Ok(Fault::DiskStalled),
        1 => Ok(Fault::LogFailing),
        2 => Ok(Fault::DataPortCut),
        _ => Err(MessageError::Field),
    }
}
