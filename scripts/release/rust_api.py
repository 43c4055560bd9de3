"""Prints a Rust program that uses every public item of some crates, one item a line.

usage: rust_api.py CRATE.json...

The files are rustdoc's JSON; scripts/release/earlier.sh makes them. A function is called by one of the same signature,
a trait is implemented, and a field is read as its type. So the program stops compiling when an item goes or changes,
and goes on compiling when one moves behind a re-export or an alias.
"""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

Json = Any

# rustdoc names an item of another crate by the module that defines it, which is often private.
PUBLIC_PATHS = [
    (r"(?:core|alloc|std)::(os::\w+(?:::net)?|sync::atomic|sync::mpsc|\w+)::(?:\w+::)*(\w+)", r"std::\1::\2"),
    (r"tokio::(sync::watch|sync::mpsc|sync::oneshot|\w+)::(?:\w+::)*(\w+)", r"tokio::\1::\2"),
    (r"serde(?:_core)?::(?:\w+::)*(Serialize|Deserialize)", r"serde::\1"),
]
# What the compiler implements, and a program can rely on.
AUTO_TRAITS = {"Send", "Sync"}
UNSTABLE_TRAITS = {"StructuralPartialEq", "TrivialClone"}


class UnnamedError(Exception):
    """A signature has a type that a program cannot name without another dependency."""


class Crate:
    """The public items of one crate."""

    def __init__(self, file: str, public: dict[str, str]) -> None:
        self.doc: Json = json.loads(Path(file).read_text(encoding="utf-8"))
        #: The public path of each item of all crates, by the path at which it is defined.
        self.public = public
        #: The type that `Self` stands for, or None inside a trait.
        self.own_type: str | None = None
        root = self.item(self.doc["root"])
        self.items = list(self.walk(root, root["name"]))
        for path, item in self.items:
            if item and str(item["id"]) in self.doc["paths"]:
                public.setdefault(self.defined_at(item["id"]), path)

    def item(self, number: int | None) -> Json:
        return self.doc["index"].get(str(number))

    def defined_at(self, number: int) -> str:
        return "::".join(self.doc["paths"].get(str(number), {"path": []})["path"])

    def walk(self, module: Json, path: str) -> Iterator[tuple[str, Json]]:
        """Yields the paths below a module with their items; None for the item of another crate."""
        for item in map(self.item, module["inner"]["module"]["items"]):
            name = item["name"]
            if "use" in item["inner"]:
                use = item["inner"]["use"]
                name, item = use["name"], self.item(use["id"])
                if use["is_glob"]:
                    yield from self.walk(item, path)
                    continue
            yield f"{path}::{name}", item
            if item and "module" in item["inner"]:
                yield from self.walk(item, f"{path}::{name}")

    def path(self, path: Json) -> str:
        defined = self.defined_at(path["id"])
        name = self.public.get(defined)
        for pattern, replacement in PUBLIC_PATHS:
            if name is None and re.fullmatch(pattern, defined):
                name = re.sub(pattern, replacement, defined)
        if name is None:
            raise UnnamedError(defined)
        return name + self.arguments(path["args"])

    def arguments(self, arguments: Json) -> str:
        if not arguments:
            return ""
        if call := arguments.get("parenthesized"):
            return f"({', '.join(map(self.type, call['inputs']))}) -> {self.type(call['output'])}"
        angled = arguments["angle_bracketed"]
        parts = [
            one.get("lifetime") or (one["const"]["expr"] if "const" in one else self.type(one["type"]))
            for one in angled["args"]
        ]
        for one in angled["constraints"]:
            if "equality" in one["binding"]:
                parts.append(f"{one['name']} = {self.type(one['binding']['equality']['type'])}")
            else:
                parts.append(f"{one['name']}: {self.bounds(one['binding']['constraint'])}")
        return f"<{', '.join(parts)}>" if parts else ""

    def bounds(self, bounds: Json) -> str:
        def one(bound: Json) -> str:
            if "outlives" in bound:
                return str(bound["outlives"])
            trait = bound["trait_bound"]
            return ("?" if trait["modifier"] == "maybe" else "") + self.path(trait["trait"])

        return " + ".join(one(bound) for bound in bounds if "use" not in bound)

    def type(self, type_: Json) -> str:
        if type_ is None:
            return "()"
        ((kind, inner),) = type_.items()
        if kind == "resolved_path":
            return self.path(inner)
        if kind in ("generic", "primitive"):
            return str({"Self": self.own_type or "Self", "never": "!"}.get(inner, inner))
        if kind == "borrowed_ref":
            target = self.type(inner["type"])
            words = [inner["lifetime"], inner["is_mutable"] and "mut", f"({target})" if " + " in target else target]
            return "&" + " ".join(filter(None, words))
        if kind == "tuple":
            return f"({', '.join(map(self.type, inner))}{',' * (len(inner) == 1)})"
        if kind == "slice":
            return f"[{self.type(inner)}]"
        if kind == "array":
            return f"[{self.type(inner['type'])}; {inner['len']}]"
        if kind == "impl_trait":
            return f"impl {self.bounds(inner)}"
        if kind == "dyn_trait":
            traits = [self.path(trait["trait"]) for trait in inner["traits"]]
            return "dyn " + " + ".join(filter(None, [*traits, inner["lifetime"]]))
        if kind == "qualified_path":
            return f"{self.type(inner['self_type'])}::{inner['name']}"
        if kind == "function_pointer":
            inputs = ", ".join(self.type(one) for _, one in inner["sig"]["inputs"])
            return f"fn({inputs}) -> {self.type(inner['sig']['output'])}"
        raise UnnamedError(kind)

    def result(self, type_: Json) -> str:
        """Returns a type for a `let`, where the compiler infers what cannot be named."""
        try:
            text = self.type(type_)
        except UnnamedError:
            return "_"
        return "_" if "impl " in text or text == "!" else text

    def generics(self, *all_generics: Json) -> tuple[str, str]:
        """Returns the parameters in angle brackets, and the `where` clause."""
        lifetimes, others, clauses = [], [], []
        for generics in all_generics:
            for parameter in generics["params"]:
                ((kind, inner),) = parameter["kind"].items()
                if kind == "lifetime":
                    lifetimes.append(parameter["name"])
                elif kind == "const":
                    others.append(f"const {parameter['name']}: {self.type(inner['type'])}")
                elif not inner["is_synthetic"]:
                    others.append(f"{parameter['name']}: {self.bounds(inner['bounds'])}".rstrip(": "))
            for predicate in generics["where_predicates"]:
                if bound := predicate.get("bound_predicate"):
                    clauses.append(f"{self.type(bound['type'])}: {self.bounds(bound['bounds'])}")
        parameters = ", ".join(lifetimes + others)
        return f"<{parameters}>" if parameters else "", f" where {', '.join(clauses)}" if clauses else ""

    def call(self, path: str, function: Json, *outer_generics: Json) -> str:
        inputs = function["sig"]["inputs"]
        try:
            parameters, where = self.generics(*outer_generics, function["generics"])
            declared = ", ".join(f"a{index}: {self.type(one)}" for index, (_, one) in enumerate(inputs))
        except UnnamedError:
            return f"fn f() {{ let _ = {path}; }}"
        call = f"{path}({', '.join(f'a{index}' for index in range(len(inputs)))})"
        keyword, wait = ("async ", ".await") if function["header"]["is_async"] else ("", "")
        body = f"let _: {self.result(function['sig']['output'])} = {call}{wait};"
        return f"{keyword}fn f{parameters}({declared}){where} {{ {body} }}"

    def own_name(self, path: str, generics: Json) -> str:
        names = ", ".join(parameter["name"] for parameter in generics["params"])
        return f"{path}<{names}>" if names else path

    def of_struct(self, path: str, struct: Json) -> Iterator[str]:
        parameters, where = self.generics(struct["generics"])
        own = self.own_name(path, struct["generics"])
        kind = struct["kind"]
        fields = [] if kind == "unit" else kind.get("tuple") or kind.get("plain", {}).get("fields", [])
        for field in filter(None, map(self.item, fields)):
            type_ = self.result(field["inner"]["struct_field"])
            yield f"fn f{parameters}(a: {own}){where} {{ let _: {type_} = a.{field['name']}; }}"

    def of_enum(self, path: str, enum: Json) -> Iterator[str]:
        parameters, where = self.generics(enum["generics"])
        own = self.own_name(path, enum["generics"])
        for variant in map(self.item, enum["variants"]):
            kind = variant["inner"]["variant"]["kind"]
            fields = [] if kind == "plain" else [*map(self.item, kind.get("tuple") or kind["struct"]["fields"])]
            pattern = "".join(f"{field['name']}: a{index}, " for index, field in enumerate(fields))
            types = [self.result(field["inner"]["struct_field"]) for field in fields]
            body = "".join(f"let _: {type_} = a{index}; " for index, type_ in enumerate(types))
            pattern = "" if kind == "plain" else f" {{ {pattern}.. }}"
            test = f"if let {path}::{variant['name']}{pattern} = a {{ {body}}}"
            yield f"fn f{parameters}(a: {own}){where} {{ {test} }}"

    def of_impl(self, impl: Json) -> Iterator[str]:
        if impl["blanket_impl"] or impl["is_negative"]:
            return
        try:
            self.own_type = self.type(impl["for"])
        except UnnamedError:
            # A conversion into the type of a dependency.
            return
        if impl["trait"] is None:
            for item in map(self.item, impl["items"]):
                member = f"<{self.own_type}>::{item['name']}"
                if "function" in item["inner"]:
                    yield self.call(member, item["inner"]["function"], impl["generics"])
                else:
                    yield f"fn f() {{ let _: {self.result(item['inner']['assoc_const']['type'])} = {member}; }}"
            return
        name = impl["trait"]["path"].rpartition("::")[2]
        if name in UNSTABLE_TRAITS or (impl["is_synthetic"] and name not in AUTO_TRAITS):
            return
        try:
            trait = self.path(impl["trait"])
        except UnnamedError:
            return
        if not impl["generics"]["params"]:
            yield re.sub(r"&(?!')", "&'static ", f"for {self.own_type}: {trait}")

    def of_trait(self, path: str, number: int, trait: Json) -> Iterator[str]:
        methods = []
        for item in map(self.item, trait["items"]):
            function = item["inner"]["function"]
            self.own_type = "T"
            bound = {"trait_bound": {"trait": {"id": number, "args": None}, "modifier": "none"}}
            parameter = {"name": "T", "kind": {"type": {"bounds": [bound], "is_synthetic": False}}}
            yield self.call(f"T::{item['name']}", function, {"params": [parameter], "where_predicates": []})
            self.own_type = None
            if not function["has_body"]:
                parameters, where = self.generics(function["generics"])
                inputs = ", ".join(f"{name}: {self.type(one)}" for name, one in function["sig"]["inputs"])
                output = self.type(function["sig"]["output"])
                methods.append(f"fn {item['name']}{parameters}({inputs}) -> {output}{where} {{ loop {{}} }}")
        supertraits = self.bounds(trait["bounds"])
        where = f" where Own<T>: {supertraits}" if supertraits else ""
        yield f"struct Own<T>(T); impl<T: 'static> {path} for Own<T>{where} {{ {' '.join(methods)} }}"

    def uses(self) -> Iterator[str]:
        for path, item in self.items:
            yield f"use {path};"
            if item is None or self.public.get(self.defined_at(item["id"])) != path:
                continue
            ((kind, inner),) = item["inner"].items()
            self.own_type = None
            if kind == "function":
                yield self.call(path, inner)
            elif kind == "constant":
                yield f"fn f() {{ let _: {self.result(inner['type'])} = {path}; }}"
            elif kind == "trait":
                yield from self.of_trait(path, item["id"], inner)
            elif kind in ("struct", "enum"):
                self.own_type = self.own_name(path, inner["generics"])
                yield from (self.of_struct if kind == "struct" else self.of_enum)(path, inner)
                lines = [line for impl in inner["impls"] for line in self.of_impl(self.item(impl)["inner"]["impl"])]
                traits: dict[str, list[str]] = {}
                for line in lines:
                    if line.startswith("for "):
                        type_, trait = line[4:].split(": ", 1)
                        traits.setdefault(type_, []).append(trait)
                    else:
                        yield line
                for type_, names in traits.items():
                    yield f"fn has<T: {' + '.join(sorted(names))}>() {{ has::<{type_}>() }}"


def main() -> None:
    public: dict[str, str] = {}
    crates = [Crate(file, public) for file in sys.argv[1:]]
    print("// Generated by scripts/release/rust_api.py: each line uses one public item of the release.")
    for line in dict.fromkeys(line for crate in crates for line in crate.uses()):
        print(f"const _: () = {{ {line} }};")


if __name__ == "__main__":
    main()
