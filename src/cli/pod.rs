//! The checks of the Helm chart that are only possible once a pod exists. The image has no shell.

use crabcache_tools::cli::fail;
use std::process::ExitCode;

/// What the chart requires of a pod.
#[derive(Debug, clap::Args)]
pub(super) struct PodCheck {
    /// The number of a pod in a release whose only seed is pod 1.
    #[arg(long)]
    single_pod: u64,
}

impl PodCheck {
    pub(super) fn run(&self) -> ExitCode {
        if self.single_pod != 1 {
            return fail(
                &"this release is configured for one pod, which would form a second cluster if it \
                 were replaced: grow it with `helm upgrade --set replicas=3,replicationFactor=2` \
                 instead of `kubectl scale`",
            );
        }
        ExitCode::SUCCESS
    }
}
