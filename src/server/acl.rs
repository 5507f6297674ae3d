//! ACL: describes the only user, `default`. Pure.

use crate::command::Args;
use crate::command::reply::ReplyWriter;
use crate::command::session::AclOp;
use crate::command::spec::{self, Category};
use crate::dispatch::Answer;

/// Executes a subcommand of ACL; `args` exclude both names. `open`: clients need no password.
pub(super) fn run(op: AclOp, args: Args<'_>, open: bool, out: &mut Answer<'_>) {
    match op {
        AclOp::WhoAmI => out.bulk(b"default"),
        AclOp::Cat => categories(args, out),
        AclOp::Users => {
            out.array(1);
            out.bulk(b"default");
        }
        AclOp::List => {
            out.array(1);
            let password = if open { "nopass " } else { "" };
            let user = format!("user default on {password}sanitize-payload ~* &* +@all");
            out.bulk(user.as_bytes());
        }
        AclOp::GetUser if args.get(0) == b"default" => user(open, out),
        AclOp::GetUser => out.null(),
    }
}

fn categories(args: Args<'_>, out: &mut Answer<'_>) {
    let plain = |category: &Category| category.name().trim_start_matches('@');
    match args.len() {
        0 => {
            out.array(Category::ALL.len());
            Category::ALL.iter().for_each(|category| out.bulk(plain(category).as_bytes()));
        }
        1 => {
            let is = |c: &&Category| plain(c).as_bytes().eq_ignore_ascii_case(args.get(0));
            let Some(category) = Category::ALL.iter().find(is) else {
                let name = String::from_utf8_lossy(args.get(0)).into_owned();
                return out.error(&format!("ERR Unknown category '{name}'"));
            };
            let members: Vec<_> =
                spec::all().iter().filter(|s| s.categories.contains(*category)).collect();
            out.array(members.len());
            members.iter().for_each(|spec| out.bulk(spec.name.as_bytes()));
        }
        _ => out.error("ERR wrong number of arguments for 'acl|cat' command"),
    }
}

fn user(open: bool, out: &mut Answer<'_>) {
    out.map(6);
    out.bulk(b"flags");
    out.set(1 + usize::from(open));
    out.bulk(b"on");
    if open {
        out.bulk(b"nopass");
    }
    out.bulk(b"passwords");
    out.array(0);
    for (name, value) in [("commands", "+@all"), ("keys", "~*"), ("channels", "&*")] {
        out.bulk(name.as_bytes());
        out.bulk(value.as_bytes());
    }
    out.bulk(b"selectors");
    out.array(0);
}
