"""Writes docs/reference/python.md from the docstrings of the package `hearth`. The text above its marker is kept.

griffe2md would fill the page with HTML and with links that lead nowhere, and most people read it as a file.
"""

from __future__ import annotations

import ast
import re
import sys
import textwrap
from collections.abc import Iterator
from pathlib import Path

import griffe

ROOT = Path(__file__).resolve().parents[2]
PAGE = "docs/reference/python.md"
SCRIPT = "scripts/docs/python_reference.py"
MARKER = f"<!-- {SCRIPT} generates the rest of this page from the docstrings. -->"
SECTIONS = {
    "Living names": "serve Proxy Pool publish elect wait_for watch Publication Election Term Watch",
    "Client": "connect Client Record RecordPage Change ChangePage",
    "Servers": (
        "start_ns start_ns_loop startNS startNSloop NameServerDaemon BroadcastServer Server Cluster program __version__"
    ),
    "Fixtures": "pytest_plugin.hearth_ns pytest_plugin.hearth_cluster",
    "Errors": "HearthError ServerError ConfigurationError",
}
#: The classes whose constructors users call.
CONSTRUCTED = ("Proxy", "Pool", "Server", "Cluster")
#: The functions whose docstrings refer to the parameters of `start_ns`.
LIKE_START_NS = ("start_ns_loop", "startNS", "startNSloop")
#: The classes that imitate Pyro's. Their methods are only listed.
IMITATIONS = ("NameServerDaemon", "BroadcastServer")
TEXT_WIDTH, CODE_WIDTH = 125, 88

Item = griffe.Object | griffe.Alias


def members(item: Item) -> list[Item]:
    """Returns the public attributes and methods of a class, including the inherited ones."""
    return [member for name, member in item.all_members.items() if not name.startswith("_")] if item.is_class else []


def title(item: Item) -> str:
    """Returns the heading of a public name. Anchors ignore case, so a word must tell `Watch` from `watch`."""
    return f"class `{item.name}`" if item.is_class else f"`{item.name}`"


def anchor(heading: str) -> str:
    """Returns the anchor that GitHub and the site give a heading."""
    return re.sub(r"[^\w -]", "", heading).lower().replace(" ", "-")


def wrap(text: str) -> str:
    """Breaks a paragraph or an item of a list into lines, but never inside code."""
    text = re.sub(r"`.*?`", lambda code: code[0].replace(" ", "\0"), text)
    indent = "  " if text.startswith("- ") else ""
    text = textwrap.fill(text, TEXT_WIDTH, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False)
    return text.replace("\0", " ")


def signature(name: str, function: Item) -> str:
    """Returns a code block with the parameters and the result of a function, without `self`."""
    definition = ast.parse(function.source).body[0]
    assert isinstance(definition, ast.FunctionDef)
    definition.args.args = [argument for argument in definition.args.args if argument.arg != "self"]
    # A default that is a constant is shown by its value.
    constants = function.module
    listed = re.sub(r"(?<==)[A-Z_]+\b", lambda found: str(constants[found[0]].value), ast.unparse(definition.args))
    listed = re.sub(r"_Default\((\d+)\)", r"\1", listed)
    # Other commas are part of a type.
    parameters = re.split(r", (?=\w+:|[*/])", listed)
    parameters = [text.replace("=", " = ", 1).replace("'", '"') for text in parameters]
    result = f" -> {ast.unparse(definition.returns)}" if definition.returns and function.name != "__init__" else ""
    code = f"{name}({', '.join(parameters)}){result}"
    if len(code) > CODE_WIDTH:
        code = "\n".join([f"{name}(", *(f"    {text}," for text in parameters), f"){result}"])
    return f"```python\n{code}\n```"


class Reference:
    """The public names of the package, and their page."""

    def __init__(self) -> None:
        self.package = griffe.load("hearth", search_paths=[ROOT / "python"])
        self.items: dict[str, Item] = {name: self.package[name] for name in " ".join(SECTIONS.values()).split()}
        self.anchors = {name: anchor(title(item)) for name, item in self.items.items()}
        for name, item in self.items.items():
            for member in members(item):
                path = f"{name}.{member.name}"
                has_section = member.is_function and name not in IMITATIONS
                self.anchors[path] = anchor(path) if has_section else self.anchors[name]

    def gaps(self) -> Iterator[str]:
        """Yields a message for each public name that the page would leave out or leave unexplained."""
        for name in self.package.exports or ():
            if name not in self.items:
                yield f"hearth.{name} is public, but not in SECTIONS of {SCRIPT}; add it"
        for item in self.items.values():
            for part in (item, *members(item)):
                if not part.docstring:
                    yield f"{part.path} is public, but has no docstring; write one"

    def prose(self, item: Item, owner: Item, start: str = "") -> str:
        """Returns a docstring as Markdown. Its Sphinx roles become links, first of all to the members of `owner`."""

        def link(role: re.Match[str]) -> str:
            name = role[1].removeprefix("hearth.")
            target = self.anchors.get(f"{owner.name}.{name}") or self.anchors.get(name)
            is_same_section = owner.name in IMITATIONS and target == self.anchors[owner.name]
            return f"[`{role[1]}`](#{target})" if target and not is_same_section else f"`{role[1]}`"

        assert item.docstring
        text = re.sub(r":\w+:`([\w.]+)`", link, item.docstring.value).replace("``", "`")
        text, _, arguments = text.partition("Args:\n")
        text += re.sub(r"(?m)^    (\w+):", r"- `\1`:", arguments)
        paragraphs = [re.split(r"\n(?=- )", paragraph) for paragraph in (start + text).split("\n\n")]
        return "\n\n".join("\n".join(wrap(" ".join(part.split())) for part in parts) for parts in paragraphs)

    def attribute(self, item: Item, owner: Item) -> str:
        """Returns the line of an attribute in the list of its class."""
        kind = str(getattr(item, "annotation", None) or "Any").replace("'", '"')
        return self.prose(item, owner, f"- `{item.name}`: " if kind == "Any" else f"- `{item.name}` (`{kind}`): ")

    def listed_method(self, method: Item, owner: Item) -> str:
        """Returns the line of a method in the list of its class, with its parameters but without their types."""
        assert isinstance(method, griffe.Function | griffe.Alias)
        parameters = [it for it in method.parameters if not it.name.startswith(("self", "_"))]
        listed = ", ".join(it.name if it.default is None else f"{it.name}={it.default}" for it in parameters)
        text = self.prose(method, owner, f"- `{method.name}({listed})`: ")
        return wrap(" ".join(text.split()))

    def entry(self, name: str) -> Iterator[str]:
        """Yields the paragraphs of one public name."""
        item = self.items[name]
        yield f"### {title(item)}"
        if name in CONSTRUCTED:
            yield signature(f"hearth.{name}", item["__init__"])
        elif item.is_function and name not in LIKE_START_NS and not name.startswith("pytest_plugin."):
            yield signature(f"hearth.{name}", item)
        yield self.prose(item, item)
        if name.endswith("Error"):
            yield f"It is a subclass of {' and '.join(f'`{base}`' for base in self.package[name].bases)}."
        if attributes := [self.attribute(member, item) for member in members(item) if member.is_attribute]:
            is_dict = item.canonical_path.startswith("hearth.client.records.")
            yield "It is a dict with these keys:" if is_dict else "Attributes:"
            yield "\n".join(attributes)
        methods = [member for member in members(item) if member.is_function]
        if name in IMITATIONS:
            yield "Methods:"
            yield "\n".join(self.listed_method(method, item) for method in methods)
        else:
            for method in methods:
                yield f"#### `{name}.{method.name}`"
                yield signature(method.name, method)
                yield self.prose(method, item)

    def page(self) -> str:
        """Returns the whole page as it should be."""
        contents, body = [], []
        for section, names in SECTIONS.items():
            links = [f"[`{self.items[name].name}`](#{self.anchors[name]})" for name in names.split()]
            contents.append(wrap(f"- **{section}:** {', '.join(links)}"))
            body += [f"## {section}", *(paragraph for name in names.split() for paragraph in self.entry(name))]
        introduction, marker, _ = (ROOT / PAGE).read_text(encoding="utf-8").partition(MARKER)
        if not marker:
            sys.exit(f"docs: {PAGE} lacks this line after its introduction: {MARKER}")
        return introduction + "\n\n".join([MARKER, "\n".join(contents), *body]) + "\n"


def generate() -> str:
    """Returns the page, or exits if a public name is missing or has no docstring."""
    try:
        reference = Reference()
        gaps = list(reference.gaps())
    except KeyError as error:
        gaps = [f"the package has no {error}; remove it from SECTIONS of {SCRIPT}"]
    if gaps:
        sys.exit("\n".join(f"docs: {gap}, and run: {sys.executable} {SCRIPT}" for gap in gaps))
    return reference.page()


def check() -> None:
    """Exits with a message unless the page is up to date."""
    if generate() != (ROOT / PAGE).read_text(encoding="utf-8"):
        sys.exit(f"docs: {PAGE} is out of date; run: {sys.executable} {SCRIPT}")


if __name__ == "__main__":
    (ROOT / PAGE).write_text(generate(), encoding="utf-8")
