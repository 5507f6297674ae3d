"""Reads rustdoc's JSON for several crates, and prints the types in it as Rust."""

import json
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = Any
# The path at which an item is defined, and its kind. This identifies it in every crate.
Origin = tuple[tuple[str, ...], str]

TYPE_KINDS = {"struct", "enum", "trait", "type_alias"}
PRELUDE = {
    *("AsRef", "AsyncFn", "AsyncFnOnce", "Box", "Clone", "Copy", "Default", "Eq", "Fn", "FnMut"),
    *("FnOnce", "From", "Future", "Into", "IntoIterator", "Iterator", "Option", "Ord", "PartialEq"),
    *("PartialOrd", "Result", "Send", "Sized", "String", "Sync", "Unpin", "Vec"),
}
# Where the test finds the items of crates on which it does not depend.
REEXPORTS = {
    "axum_core::Body": "axum::body::Body",
    "axum_core::FromRequestParts": "axum::extract::FromRequestParts",
    "futures_core::Stream": "futures_util::Stream",
    "http_body::Body": "axum::body::HttpBody",
}


@dataclass
class Item:
    """An item, with the crate in which its ids have a meaning."""

    crate: Json
    data: Json

    @property
    def name(self) -> str:
        return self.data["name"]

    @property
    def kind(self) -> str:
        return next(iter(self.data["inner"]))

    @property
    def inner(self) -> Json:
        return self.data["inner"][self.kind]

    def has_attribute(self, text: str) -> bool:
        return text in str(self.data["attrs"])

    def origin(self, number: int | None = None) -> Origin:
        """The origin of this item, or of another one to which it refers."""
        summary = self.crate["paths"].get(str(self.data["id"] if number is None else number))
        return (tuple(summary["path"]), summary["kind"]) if summary else ((), "")

    def documented(self, numbers: list[int]) -> list["Item"]:
        """The items with these ids, without the private and the hidden ones."""
        index = self.crate["index"]
        items = [Item(self.crate, index[str(it)]) for it in numbers if str(it) in index]
        return [item for item in items if not item.has_attribute("doc(hidden)")]


class Workspace:
    """The crates whose JSON is in one directory."""

    def __init__(self, directory: Path, offered: tuple[str, ...]) -> None:
        crates = [json.loads(file.read_text()) for file in sorted(directory.glob("*.json"))]
        items = (Item(crate, data) for crate in crates for data in crate["index"].values())
        self.definitions = {item.origin(): item for item in items if item.origin()[0]}
        roots = [Item(crate, crate["index"][str(crate["root"])]) for crate in crates]
        self.crate_names = {root.name for root in roots}
        public = [pair for root in roots for pair in self.walk(root, root.name)]
        public.sort(key=lambda pair: pair[0])
        self.offered = [pair for pair in public if pair[0].startswith(offered)]

        # Signatures also use types of `cluster` and `values` outside the offered modules.
        others = [pair for pair in public if pair[0].startswith(("cluster::", "values::"))]
        self.paths: dict[Origin, str] = {}
        for path, item in self.offered + others:
            self.paths.setdefault(item.origin(), path)
        types = {self.paths[it.origin()] for _, it in self.offered if it.kind in TYPE_KINDS}
        counts = Counter([last(path) for path in types] + list(PRELUDE))
        self.imported = {path for path in types if counts[last(path)] == 1}

    def walk(self, module: Item, prefix: str) -> Iterator[tuple[str, Item]]:
        """Every documented path below a module. Re-exports are followed into other crates."""
        for item in module.documented(module.inner["items"]):
            name = item.name
            if item.kind == "use":
                export = item.inner
                name, item = export["name"], self.definitions.get(item.origin(export["id"]), item)
                if export["is_glob"]:
                    yield from self.walk(item, prefix)
                    continue
            if item.kind == "module":
                yield from self.walk(item, f"{prefix}::{name}")
            else:
                yield f"{prefix}::{name}", item

    def name(self, origin: Origin) -> str:
        """How the test names a type or a trait; `_` if it has no documented path."""
        if path := self.paths.get(origin):
            return last(path) if path in self.imported else path.removeprefix("crabcache::")
        parts, kind = origin
        if not parts or parts[0] in self.crate_names:
            return "_"
        # Other projects define most items in private modules, and export them further up.
        if parts[0] in ("core", "alloc", "std"):
            if parts[-1] in PRELUDE and kind != "type_alias":
                return parts[-1]
            depth = 3 if parts[2] in ("atomic", "mpsc") else 2
            return "::".join(["std", *parts[1:depth], parts[-1]])
        if parts[0] == "serde_core":
            return "::".join(["serde", *parts[1:]])
        if parts[0] == "http":
            return f"axum::http::{parts[-1]}"
        name = f"{parts[0]}::{parts[-1]}"
        return REEXPORTS.get(name, name)


def last(path: str) -> str:
    return path.rpartition("::")[2]


def angled(parts: list[str]) -> str:
    return f"<{', '.join(parts)}>" if parts else ""


@dataclass
class Printer:
    """Prints the types that occur in one item."""

    workspace: Workspace
    item: Item
    self_type: str = "Self"

    def type(self, value: Json) -> str:
        if value is None:
            return "()"
        ((kind, it),) = value.items()
        match kind:
            case "primitive":
                return "!" if it == "never" else it
            case "generic":
                return self.self_type if it == "Self" else it
            case "resolved_path":
                return self.path(it)
            case "tuple":
                return f"({', '.join(map(self.type, it))}{',' * (len(it) == 1)})"
            case "slice":
                return f"[{self.type(it)}]"
            case "array":
                return f"[{self.type(it['type'])}; {it['len']}]"
            case "borrowed_ref":
                target = self.type(it["type"])
                target = f"({target})" if " + " in target else target
                lifetime = f"{it['lifetime']} " if it["lifetime"] else ""
                return f"&{lifetime}{'mut ' * it['is_mutable']}{target}"
            case "raw_pointer":
                return f"*{'mut' if it['is_mutable'] else 'const'} {self.type(it['type'])}"
            case "impl_trait":
                return f"impl {self.bounds(it)}"
            case "dyn_trait":
                traits = [self.binder(one) + self.path(one["trait"]) for one in it["traits"]]
                return "dyn " + " + ".join(filter(None, [*traits, it["lifetime"]]))
            case "function_pointer":
                inputs = [one for _, one in it["sig"]["inputs"]]
                return f"{self.binder(it)}fn{self.call(inputs, it['sig']['output'])}"
            # rustdoc omits the trait's arguments if the source does not name the trait.
            case "qualified_path" if "generic" in it["self_type"] and not it["trait"]["path"]:
                return f"{self.type(it['self_type'])}::{it['name']}"
            case "qualified_path":
                return f"<{self.type(it['self_type'])} as {self.path(it['trait'])}>::{it['name']}"
        raise ValueError(f"unknown kind of type in {self.item.name}: {kind}")

    def call(self, inputs: list[Json], output: Json) -> str:
        result = f" -> {self.type(output)}" if output else ""
        return f"({', '.join(map(self.type, inputs))}){result}"

    def path(self, path: Json, constraints: tuple[str, ...] = ()) -> str:
        name = self.workspace.name(self.item.origin(path["id"]))
        if name == "_":
            return name
        if not path["args"]:
            return name + angled(list(constraints))
        ((kind, it),) = path["args"].items()
        if kind == "parenthesized":
            return name + self.call(it["inputs"], it["output"])
        arguments = [*map(self.argument, it["args"]), *map(self.constraint, it["constraints"])]
        return name + angled([*arguments, *constraints])

    def argument(self, argument: Json) -> str:
        if "const" in argument:
            return argument["const"]["expr"]
        return argument.get("lifetime") or self.type(argument["type"])

    def constraint(self, constraint: Json) -> str:
        name, binding = constraint["name"], constraint["binding"]
        if "equality" in binding:
            return f"{name} = {self.type(binding['equality']['type'])}"
        return f"{name}: {self.bounds(binding['constraint'])}"

    def binder(self, value: Json) -> str:
        names = [parameter["name"] for parameter in value["generic_params"]]
        return f"for{angled(names)} " if names else ""

    def bounds(self, bounds: list[Json]) -> str:
        return " + ".join(map(self.bound, bounds))

    def bound(self, bound: Json) -> str:
        ((kind, it),) = bound.items()
        if kind == "outlives":
            return it
        if kind == "use":
            return f"use<{', '.join(name for one in it for name in one.values())}>"
        return self.binder(it) + "?" * (it["modifier"] == "maybe") + self.path(it["trait"])

    def parameters(self, generics: Json) -> list[str]:
        """The declared generic parameters, with their bounds."""
        declared = []
        for parameter in generics["params"]:
            name, ((kind, it),) = parameter["name"], parameter["kind"].items()
            if kind == "const":
                declared.append(f"const {name}: {self.type(it['type'])}")
            elif not it.get("is_synthetic"):
                bounds = self.bounds(it["bounds"]) if kind == "type" else " + ".join(it["outlives"])
                declared.append(f"{name}: {bounds}" if bounds else name)
        return declared

    def predicates(self, generics: Json) -> list[str]:
        """The parts of a `where` clause."""
        return [
            f"{self.binder(it)}{self.type(it['type'])}: {self.bounds(it['bounds'])}"
            for it in (one["bound_predicate"] for one in generics["where_predicates"])
        ]
