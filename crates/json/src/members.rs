//! Looks up the members of an object by name, for comparing and merging objects.

use crate::limits::UNMEASURED_MEMBERS_MAX;
use crate::{Document, Error, Node};

/// The offsets of a [`Node`]. `end` is 0 once the member has been taken.
#[derive(Clone, Copy)]
struct Member {
    from: u32,
    start: u32,
    end: u32,
}

impl Member {
    fn of(node: Node) -> Member {
        Member { from: node.from as u32, start: node.start as u32, end: node.end as u32 }
    }

    fn node(self, depth: usize) -> Node {
        let [from, start, end] = [self.from, self.start, self.end].map(|offset| offset as usize);
        Node { from, start, end, depth }
    }
}

/// The members of an object, sorted by name.
pub(crate) struct Members<'a> {
    document: Document<'a>,
    depth: usize,
    all: Vec<Member>,
}

impl<'a> Members<'a> {
    pub(crate) fn of(document: Document<'a>, object: Node) -> Result<Members<'a>, Error> {
        let (mut rest, depth) = (document.children(object).map(Member::of), object.depth + 1);
        let mut all: Vec<_> = rest.by_ref().take(UNMEASURED_MEMBERS_MAX).collect();
        let len = all.len() + rest.clone().count();
        document.budget.reserve(len * size_of::<Member>())?;
        all.reserve_exact(len - all.len());
        all.extend(rest);
        document.budget.spend(len * len.max(1).ilog2() as usize);
        all.sort_unstable_by_key(|member| document.quoted_name(member.node(depth)));
        Ok(Members { document, depth, all })
    }

    /// Removes the member with this name, which has its quotes.
    pub(crate) fn take(&mut self, name: &[u8]) -> Option<Node> {
        let name_of = |member: &Member| self.document.quoted_name(member.node(self.depth));
        let index = self.all.binary_search_by(|member| name_of(member).cmp(name)).ok()?;
        let node = self.all[index].node(self.depth);
        (std::mem::take(&mut self.all[index].end) > 0).then_some(node)
    }

    /// The members that were not taken, in the order of the text. This ends the lookups.
    pub(crate) fn remaining(&mut self) -> impl Iterator<Item = Node> {
        self.all.sort_unstable_by_key(|member| member.from);
        self.all.iter().filter(|member| member.end > 0).map(|member| member.node(self.depth))
    }
}

impl Drop for Members<'_> {
    fn drop(&mut self) {
        self.document.budget.release(self.all.len() * size_of::<Member>());
    }
}
