//! Compares paths and edits on text with the same operations on trees of `serde_json`.

use json::{Arithmetic, Budget, Document, Editor, Error, Node, Number, Path, Style, Type, Value};
use proptest::collection::{btree_map, vec};
use proptest::prelude::{Just, Strategy, any, prop_oneof, proptest};
use proptest::sample::select;
use serde_json::{Value as Tree, json};

const NAMES: [&str; 4] = ["a", "b", "]\",", "é\\"];

fn tree() -> impl Strategy<Value = Tree> {
    let scalar = prop_oneof![
        Just(Tree::Null),
        any::<bool>().prop_map(Tree::from),
        (-2..3).prop_map(Tree::from),
        Just(json!(1.5)),
        "[a\"\\\\,:{}\\[\\]\n\u{1}é]{0,4}".prop_map(Tree::from),
    ];
    scalar.prop_recursive(4, 40, 4, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..5).prop_map(Tree::from),
            btree_map(select(&NAMES[..]), inner, 0..5).prop_map(|members| json!(members)),
        ]
    })
}

#[derive(Clone, Debug)]
enum Step {
    Name(&'static str),
    Indices(i64, i64),
    All,
    Positive,
}

/// Steps, each with whether it descends.
fn steps() -> impl Strategy<Value = Vec<(bool, Step)>> {
    let step = prop_oneof![
        select(&NAMES[..]).prop_map(Step::Name),
        (-3..3_i64, -3..3_i64).prop_map(|(a, b)| Step::Indices(a, b)),
        Just(Step::All),
        Just(Step::Positive),
    ];
    vec((any::<bool>(), step), 0..3)
}

fn path_of(steps: &[(bool, Step)]) -> Path {
    let text = |(descends, step): &(bool, Step)| {
        let inside = match step {
            Step::Name(name) => json!(name).to_string(),
            Step::Indices(a, b) => format!("{a}, {b}"),
            Step::All => "*".into(),
            Step::Positive => "?(@.a > 0 || @[0] > 0)".into(),
        };
        format!("{}[{inside}]", if *descends { ".." } else { "" })
    };
    Path::parse(format!("${}", steps.iter().map(text).collect::<String>()).as_bytes())
        .expect("a valid path")
}

/// Adds the JSON pointers of the values that a step selects.
fn follow(root: &Tree, at: &str, (descends, step): &(bool, Step), found: &mut Vec<String>) {
    let value = |pointer: &str| root.pointer(pointer).expect("an existing value");
    let children: Vec<String> = match value(at) {
        Tree::Array(all) => (0..all.len()).map(|index| format!("{at}/{index}")).collect(),
        Tree::Object(all) => all.keys().map(|name| format!("{at}/{name}")).collect(),
        _ => Vec::new(),
    };
    let is_positive = |it: Option<&Tree>| it.and_then(Tree::as_f64).is_some_and(|it| it > 0.0);
    match step {
        Step::Name(name) => found.extend(value(at).get(name).map(|_| format!("{at}/{name}"))),
        Step::Indices(a, b) if value(at).is_array() => {
            let places = [a, b].map(|it| if *it < 0 { it + children.len() as i64 } else { *it });
            found.extend(places.iter().filter_map(|place| children.get(*place as usize).cloned()));
        }
        Step::Indices(..) => {}
        Step::All => found.extend(children.clone()),
        Step::Positive => {
            let holds = |it: &&String| is_positive(value(it).get("a").or(value(it).get(0)));
            found.extend(children.iter().filter(holds).cloned());
        }
    }
    for child in children.iter().filter(|_| *descends) {
        follow(root, child, &(true, step.clone()), found);
    }
}

fn merged(target: &Tree, patch: &Tree) -> Tree {
    let Tree::Object(patch) = patch else { return patch.clone() };
    let mut members = target.as_object().cloned().unwrap_or_default();
    for (name, value) in patch {
        let old = members.remove(name).unwrap_or_default();
        members.extend((!value.is_null()).then(|| (name.clone(), merged(&old, value))));
    }
    members.into()
}

const EDITS: u8 = 10;

/// Makes edit number `edit` at the chosen places of a tree. `None` deletes the value.
fn edited(tree: &Tree, at: &str, chosen: &[String], (edit, value): (u8, &Tree)) -> Option<Tree> {
    let child = |name: String, it| edited(it, &format!("{at}/{name}"), chosen, (edit, value));
    let inner: Tree = match tree {
        Tree::Array(all) => (0..).zip(all).filter_map(|(i, it)| child(i.to_string(), it)).collect(),
        Tree::Object(all) => {
            all.iter().filter_map(|(name, it)| Some((name, child(name.clone(), it)?))).collect()
        }
        scalar => scalar.clone(),
    };
    if !chosen.iter().any(|it| it == at) {
        return Some(inner);
    }
    Some(match (edit, inner) {
        (0, _) => value.clone(),
        (1, _) if !at.is_empty() => return None,
        (2, _) => merged(tree, value),
        (3, Tree::Array(_)) => json!([]),
        (3, Tree::Object(_)) => json!({}),
        (3, Tree::Number(_)) => json!(0),
        (4, Tree::Array(all)) => [all, vec![value.clone(); 2]].concat().into(),
        (5, Tree::Array(all)) => [vec![value.clone(); 2], all].concat().into(),
        (6, Tree::Array(all)) => all[..all.len().saturating_sub(1)].into(),
        (7, Tree::Array(all)) => all.into_iter().skip(1).collect(),
        (8, Tree::Array(all)) => all.into_iter().skip(1).take(2).collect(),
        (9, Tree::String(string)) => (string + "\"").into(),
        (9, Tree::Bool(old)) => (!old).into(),
        (9, Tree::Number(old)) => old.as_i64().map_or(json!(3.0), |old| json!(2 * old)),
        (_, unchanged) => unchanged,
    })
}

fn edit_text(text: &[u8], path: &Path, (edit, value): (u8, &Value)) -> Result<Vec<u8>, Error> {
    let budget = Budget::default();
    let document = Document::new(text, &budget);
    let (nodes, mut editor) = (document.select(path)?, Editor::new(document, 1 << 20));
    let (two, quote) = ([value.clone(), value.clone()], parse(r#""\"""#)?);
    let each = |node: &Node| match (edit, document.type_of(*node), *node) {
        (4, Type::Array, node) => editor.insert(node, None, &two).map(drop),
        (5, Type::Array, node) => editor.insert(node, Some(0), &two).map(drop),
        (6, Type::Array, node) => editor.pop(node, -1).map(drop),
        (7, Type::Array, node) => editor.pop(node, -9).map(drop),
        (8, Type::Array, node) => editor.trim(node, 1, 2).map(drop),
        (9, Type::String, node) => editor.append(node, &quote).map(drop),
        (9, Type::Boolean, node) => editor.toggle(node).map(drop),
        (9, Type::Integer | Type::Number, node) => {
            editor.calculate(node, Arithmetic::Multiply, Number::Integer(2)).map(drop)
        }
        _ => Ok(()),
    };
    nodes.iter().try_for_each(each)?;
    match edit {
        0 => editor.set(&nodes, value)?,
        1 => editor.delete(&nodes).map(drop)?,
        2 => editor.merge(&nodes, value)?,
        3 => editor.clear(&nodes).map(drop)?,
        _ => {}
    }
    Ok(editor.finish()?.apply(text))
}

fn parse(text: &str) -> Result<Value, Error> {
    Value::parse(text.as_bytes(), usize::MAX)
}

proptest! {
    #[test]
    fn text_behaves_like_a_tree(tree in tree(), steps in steps(), value in tree()) {
        let (text, path, budget) = (tree.to_string(), path_of(&steps), Budget::default());
        let (text, pretty) = (text.as_bytes(), format!("{tree:#}"));
        assert_eq!(parse(&pretty).unwrap().text(), text);
        let style = Style { indent: b"  ", newline: b"\n", space: b" " };
        assert_eq!(style.format(text, usize::MAX).unwrap(), pretty.as_bytes());

        let mut chosen = vec![String::new()];
        for step in &steps {
            std::mem::take(&mut chosen).iter().for_each(|at| follow(&tree, at, step, &mut chosen));
        }
        let document = Document::new(text, &budget);
        let found = document.select(&path).unwrap().into_iter().map(|node| document.text(node));
        let expected = chosen.iter().map(|at| tree.pointer(at).unwrap().to_string());
        assert!(found.eq(expected.map(String::into_bytes)));

        let normalised = parse(&value.to_string()).unwrap();
        for edit in 0..EDITS {
            let new = edit_text(text, &path, (edit, &normalised)).unwrap();
            assert_eq!(Value::parse(&new, usize::MAX).unwrap().text(), new, "edit {edit}");
            let expected = edited(&tree, "", &chosen, (edit, &value));
            assert_eq!(serde_json::from_slice(&new).ok(), expected, "edit {edit}");
        }
    }

    #[test]
    fn damaged_text_causes_no_panic(text in r#"[\[\]{}",:\\a1-]{0,24}"#, steps in steps()) {
        let value = parse(r#"{"a":null,"b":{"a":1}}"#).unwrap();
        for edit in 0..EDITS {
            let result = edit_text(text.as_bytes(), &path_of(&steps), (edit, &value));
            assert!(matches!(result, Ok(_) | Err(Error::NotFinite | Error::Overflow)));
        }
        assert_eq!(Style::default().format(text.as_bytes(), 24).unwrap(), text.as_bytes());
    }
}

#[test]
fn repeated_names_keep_their_first_place_and_last_value() {
    for count in [2, 40] {
        let members = |value| (0..count).rev().map(move |name| format!(r#""{name}":{value}"#));
        let object = |members: Vec<String>| format!("[{{{}}}]", members.join(","));
        let repeated = object(members("[1]").chain(members("2").rev()).collect());
        assert_eq!(parse(&repeated).unwrap().text(), object(members("2").collect()).as_bytes());
    }
}

#[test]
fn limits_are_errors() {
    let nested = |depth| "[".repeat(depth) + &"]".repeat(depth);
    assert!(parse(&nested(128)).unwrap_err().to_string().starts_with("recursion limit exceeded"));
    assert_eq!(Value::parse(b"[1e15,1e15]", 20), Err(Error::TooLarge));
    let repeats = r#"{"a":0,"a":"#.repeat(100) + &json!("x".repeat(1 << 20)).to_string();
    assert!(
        parse(&(repeats + &"}".repeat(100))).unwrap_err().to_string().contains("repeat a name")
    );
    let set = |text: &str, path: &str, value: &str| {
        edit_text(text.as_bytes(), &Path::parse(path.as_bytes())?, (0, &parse(value)?)).map(drop)
    };
    assert_eq!(set("[1]", "$[0]", &nested(126)), Ok(()));
    assert_eq!(set("[1]", "$[0]", &nested(127)), Err(Error::TooDeep));
    let many = json!(vec![1; 2000]).to_string();
    assert_eq!(set(&many, "$[*]", &many), Err(Error::TooLarge));
    // Each of these filters descends from the root again, which must not use up the stack.
    let deep = nested(126).replace("[]", "[1]");
    assert_eq!(
        set(&deep, &format!("${}{}", "..[?@==1&&$".repeat(31), "]".repeat(31)), "2"),
        Ok(())
    );
    for path in [
        format!("$.{}", "a".repeat(4096)),
        format!("$[?{}@{}]", "(".repeat(40), ")".repeat(40)),
        format!("${}", "[0,0]".repeat(30)),
        format!("${}", "..[?@".repeat(12) + &"]".repeat(12)),
    ] {
        assert_eq!(set(&deep, &path, "1"), Err(Error::TooComplex), "{path}");
    }
}
