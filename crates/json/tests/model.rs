//! Compares paths and edits on text with the same operations on trees of `serde_json`.

use json::{
    Arithmetic, Budget, Document, Editor, Error, Node, Number, Path, Splices, Style, Type, Value,
};
use proptest::collection::{btree_map, vec};
use proptest::prelude::{Just, ProptestConfig, Strategy, any, prop_oneof, proptest};
use proptest::sample::select;
use serde_json::{Value as Tree, json};
use values::{Collection, Edits, Hint};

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

fn edit_text(text: &[u8], path: &Path, edit: (u8, &Value)) -> Result<Vec<u8>, Error> {
    let budget = Budget::default();
    let document = Document::new(text, &budget);
    plan(document, path, edit)?.apply(document)
}

fn plan(
    document: Document<'_>,
    path: &Path,
    (edit, value): (u8, &Value),
) -> Result<Splices, Error> {
    let matches = document.select(path)?;
    let (two, quote) = ([value.clone(), value.clone()], parse(r#""\"""#)?);
    let each = |editor: &mut Editor<'_>, node: Node| match (edit, document.type_of(node), node) {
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
    let (splices, ()) = Editor::plan(document, 1 << 20, |editor| match edit {
        0 => editor.set(&matches, value),
        1 => editor.delete(&matches).map(drop),
        2 => editor.merge(&matches, value),
        3 => editor.clear(&matches).map(drop),
        _ => editor.each(&matches, each),
    })?;
    Ok(splices)
}

fn select_all(text: &str, path: &str) -> Result<Vec<String>, Error> {
    let (budget, path, mut found) = (Budget::default(), Path::parse(path.as_bytes())?, Vec::new());
    let document = Document::new(text.as_bytes(), &budget);
    let matches = document.select(&path)?;
    matches.for_each(|node| found.push(String::from_utf8_lossy(document.text(node)).into()));
    Ok(found)
}

fn parse(text: &str) -> Result<Value, Error> {
    Value::parse(text.as_bytes(), usize::MAX)
}

/// It has long arrays and objects, also within each other.
fn long_document() -> Vec<u8> {
    let text = "],\"{ ".repeat(6);
    let rows: Vec<_> = (0..300).map(|id| json!({"a": [id, id], "b": text})).collect();
    let lists = json!([0, vec![&text; 300], "c", vec![&text; 150], [1]]);
    let names: Tree = (0..200).map(|id| (id.to_string(), json!([text]))).collect();
    json!({"first": 1, "lists": lists, "names": names, "rows": rows, "z": 2}).to_string().into()
}

fn paths_in_long_document(i: i64) -> [Path; 10] {
    let (name, list) = (i.abs(), i % 5);
    let paths = format!(
        "first rows rows[{i}] rows[{i}].a rows[{i}]['b','a'] lists[{list}] lists[1][{i},3] \
         names['{name}'] lists[-2][{name}:-99:30] z"
    );
    let mut paths = paths.split(' ').map(|path| Path::parse(format!("$.{path}").as_bytes()));
    std::array::from_fn(|_| paths.next().expect("ten paths").expect("a valid path"))
}

fn nodes_and_lengths(document: Document<'_>, path: &Path) -> Vec<(Node, usize)> {
    let (matches, mut found) = (document.select(path).expect("matches"), Vec::new());
    matches.for_each(|node| found.push((node, document.children(node).count())));
    found
}

#[test]
fn marks_are_learned_by_reading_and_survive_edits() {
    let (mut stored, budget) = (Collection::document(long_document()), Budget::default());
    let last_row = |stored: &Collection| {
        let (view, path) = (stored.view(), Path::parse(b"$.rows").unwrap());
        let text = view.get(0).unwrap();
        let plain = Document::new(text, &budget);
        let rows = plain.text(plain.select(&path).unwrap().first().unwrap());
        let start = rows.as_ptr().addr() - text.as_ptr().addr();
        view.as_large()
            .unwrap()
            .outline()
            .unwrap()
            .before(start as u32, u32::MAX)
            .map(|it| it.index)
    };
    assert_eq!(last_row(&stored), None);
    let value = parse(r#"{"x":[1,2],"y":3}"#).unwrap();
    for (edit, path) in [(0, "$.z"), (0, "$.first"), (0, "$.rows[5]"), (4, "$.rows"), (6, "$.rows")]
    {
        let (document, mut edits) =
            (Document::stored(stored.view(), &budget).unwrap(), Edits::new());
        let splices =
            plan(document, &Path::parse(path.as_bytes()).unwrap(), (edit, &value)).unwrap();
        edits.replace_text(splices.iter(), |_| Ok::<_, ()>(())).unwrap();
        stored.apply_all(edits.bytes(), Hint::default(), 0);
        assert!(last_row(&stored) > Some(250), "after edit {edit} of {path}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn marks_change_no_result(steps in vec((0..EDITS, 0..8_usize, -40..40_i64, tree()), 12)) {
        let mut stored = Collection::document(long_document());
        for (edit, target, index, value) in steps {
            let (budget, view) = (Budget::default(), stored.view());
            let plain = Document::new(view.get(0).unwrap(), &budget);
            let marked = plain.with_outline_of(view);
            let paths = paths_in_long_document(7 * index);
            for path in &paths {
                assert_eq!(nodes_and_lengths(marked, path), nodes_and_lengths(plain, path));
            }
            let (edit, mut edits) = ((edit, &parse(&value.to_string()).unwrap()), Edits::new());
            let splices = plan(marked, &paths[target], edit).unwrap();
            let expected = plan(plain, &paths[target], edit).unwrap().apply(plain).unwrap();
            edits.replace_text(splices.iter(), |_| Ok::<_, ()>(())).unwrap();
            stored.apply_all(edits.bytes(), Hint::default(), 0);
            assert!(stored.view().get(0) == Some(&expected));
        }
    }
}

proptest! {
    #[test]
    fn text_behaves_like_a_tree(tree in tree(), steps in steps(), value in tree()) {
        let (text, path, budget) = (tree.to_string(), path_of(&steps), Budget::default());
        let (text, pretty) = (text.as_bytes(), format!("{tree:#}"));
        assert_eq!(parse(&pretty).unwrap().text(), text);
        let style = Style { indent: b"  ", newline: b"\n", space: b" " };
        assert_eq!(style.format(text, usize::MAX, &budget).unwrap(), pretty.as_bytes());

        let mut chosen = vec![String::new()];
        for step in &steps {
            std::mem::take(&mut chosen).iter().for_each(|at| follow(&tree, at, step, &mut chosen));
        }
        let document = Document::new(text, &budget);
        let mut found = Vec::new();
        document.select(&path).unwrap().for_each(|node| found.push(document.text(node)));
        let expected = chosen.iter().map(|at| tree.pointer(at).unwrap().to_string());
        assert!(found.into_iter().eq(expected.map(String::into_bytes)));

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
        let formatted = Style::default().format(text.as_bytes(), 24, &Budget::default());
        assert_eq!(formatted.unwrap(), text.as_bytes());
    }

    #[test]
    fn strings_are_unescaped_and_ordered(a in "[\0-#\\\\ué]{0,6}", b in "[\0-#\\\\ué]{0,6}") {
        let (text, budget) = (parse(&json!(a).to_string()).unwrap(), Budget::default());
        let document = Document::new(text.text(), &budget);
        assert_eq!(document.string(document.root()), a.as_bytes());
        assert_eq!(document.string_len(document.root()), a.len());
        let found = select_all(&json!([[a, b]]).to_string(), "$[?(@[0] < @[1])]").unwrap();
        assert_eq!(found.len(), usize::from(a < b));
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
fn many_matches_are_edited_like_few() {
    const COPIES: usize = 5000;
    let element = r#"{"a":[1,"x",true,[2,3]],"b":{"a":4}}"#;
    let array = |element: &str, len| format!("[{}]", vec![element; len].join(","));
    let value = parse(r#"{"a":null,"b":[5]}"#).unwrap();
    for path in ["$[*].b", "$[*].a[*]", "$[*]..*", "$[*]['b','a','b']"] {
        let path = Path::parse(path.as_bytes()).unwrap();
        for edit in 0..EDITS {
            let edited = |len| edit_text(array(element, len).as_bytes(), &path, (edit, &value));
            let one = String::from_utf8(edited(1).unwrap()).unwrap();
            let expected = array(&one[1..one.len() - 1], COPIES);
            assert!(edited(COPIES).unwrap() == expected.as_bytes(), "{path:?}, edit {edit}");
        }
    }
}

#[test]
fn path_from_the_root_is_followed_once_for_a_whole_filter() {
    let books: Vec<_> = (0..15_000).map(|id| json!({"id": id, "price": id})).collect();
    let text = json!({"books": books, "cheap": 2}).to_string();
    assert_eq!(select_all(&text, "$.books[?(@.price < $.cheap)].id").unwrap(), ["0", "1"]);
    let nested = "$.books[?(@.id == $.books[?(@.price == $.cheap)].id)].id";
    assert_eq!(select_all(&text, nested).unwrap(), ["2"]);
}

#[test]
fn objects_are_equal_in_any_order_of_their_members() {
    for count in [2, 200] {
        let mut members: Vec<_> = (0..count).map(|name| format!(r#""{name}":[{name}]"#)).collect();
        let first = members.join(",");
        members.reverse();
        let [same, other] = [members.join(","), members.join(",").replace("[1]", "[7]")];
        let text = format!("[{{{first}}},{{{same}}},{{{other}}}]");
        assert_eq!(select_all(&text, "$[?(@ == $[0])]").unwrap().len(), 2);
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
    // Neither filters that descend from the root again nor those on a scalar use up the stack.
    assert_eq!(set("[1]", &format!("${}", "[?@]".repeat(1000)), "2"), Ok(()));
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
