//! A cluster that can grow by one node.

use testkit::eventually;
use testkit::nodes::Nodes;

pub(crate) struct Growing {
    pub(crate) nodes: Nodes,
    seeds: String,
}

impl Growing {
    /// Starts a node for each entry of `own`, with that setting unless it is empty.
    pub(crate) fn start(own: &[&str], settings: &[&str]) -> Growing {
        let mut nodes = Nodes::prepare(own.len() as u16 + 1, settings, (0, ""));
        let seeds = format!("cluster.seeds={}", nodes.control_addresses()[..own.len()].join(","));
        for (number, own) in (1..).zip(own) {
            let more = [&seeds, *own].into_iter().filter(|it| !it.is_empty());
            nodes.start_with_more(number, &Vec::from_iter(more.map(str::to_owned)));
        }
        nodes.until_well();
        nodes.hurry();
        Growing { nodes, seeds }
    }

    /// Starts one of the first nodes again, without a setting of its own.
    pub(crate) fn start_again(&mut self, number: u16) {
        self.nodes.start_with_more(number, std::slice::from_ref(&self.seeds));
    }

    /// Starts a node with a new join token, as `cluster add` does.
    pub(crate) fn add(&mut self, number: u16, settings: &[&str]) {
        let token = self.nodes.try_operate(1, &["token", &number.to_string()]);
        assert!(token.status.success(), "{token:?}");
        let file = self.nodes.folder(number).join("join-token");
        std::fs::write(&file, token.stdout).expect("a file");
        let token = format!("cluster.join_token={}", file.display());
        let more = [&[&*self.seeds, &token], settings].concat();
        self.nodes.start_with_more(number, &Vec::from_iter(more.into_iter().map(str::to_owned)));
        eventually("its lease", || self.nodes.status(number).is_some_and(|it| it["lease"] == true));
    }
}
