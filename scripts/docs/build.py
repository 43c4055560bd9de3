"""Builds the manual's site into target/site with Zensical, and checks the Python reference.

The pages are written for a repository viewer, and for the tests of their examples. Zensical gets adapted copies.
"""

from __future__ import annotations

import itertools
import re
import shutil
import subprocess
import sys
import textwrap
from collections.abc import Iterator
from pathlib import Path

import griffe

ROOT = Path(__file__).resolve().parents[2]
#: `docs_dir` and `site_dir` of mkdocs.yml.
COPIES = ROOT / "target/manual"
SITE = ROOT / "target/site"
TOP_PAGES = ("CHANGELOG.md", "SECURITY.md")
OUTSIDE_LINK = re.compile(r"(?<=\]\()\.\./([^)#]+)")
CONSOLE = re.compile(r"(?ms)^( *)```console\b[^\n]*\n(.*?)^\1```$")
PROMPT = re.compile(r"([a-z]*)\$ (.*)")
#: A table cell with this many words is too long for a narrow column.
SENTENCE_WORDS = 10


def undocumented(item: griffe.Object | griffe.Alias) -> Iterator[str]:
    """Yields the paths of an object and of its public members, if they have no docstring."""
    if not item.docstring:
        yield item.path
    if item.is_class:
        for name, member in item.all_members.items():
            if not name.startswith("_"):
                yield from undocumented(member)


def gaps_in_the_reference() -> Iterator[str]:
    """Yields a message for each public name that the reference would leave out."""
    package = griffe.load("hearth", search_paths=[ROOT / "python"])
    listed = (ROOT / "docs/reference/python.md").read_text(encoding="utf-8").splitlines()
    for name in package.exports or ():
        if f"::: hearth.{name}" not in listed:
            yield f"hearth.{name} is public, but not in docs/reference/python.md"
        for path in undocumented(package[str(name)]):
            yield f"{path} is public, but has no docstring"


def include(link: re.Match[str]) -> str:
    """Copies a file from outside `docs` into the site, and returns its path there. Markdown stays plain text."""
    path = link[1]
    if path in TOP_PAGES:
        return path
    if not (ROOT / path).is_file():
        sys.exit(f"docs: a page links to ../{path}, which is not a file")
    place = f"files/{path}.txt" if path.endswith(".md") else f"files/{path}"
    (COPIES / place).parent.mkdir(parents=True, exist_ok=True)
    shutil.copy(ROOT / path, COPIES / place)
    return place


def split_console(block: re.Match[str]) -> str:
    """Separates commands from their prompts and their output, so that the copy button copies only what can be run."""
    output = "{ .text .no-copy .output }"
    parts: list[tuple[str, list[str]]] = []
    for line in textwrap.dedent(block[2]).splitlines():
        if prompt := PROMPT.fullmatch(line):
            kind, line = f'sh title="on {prompt[1]}"' if prompt[1] else "sh", prompt[2]
        elif line.startswith("> ") and parts and parts[-1][0] != output:
            kind, line = parts[-1][0], line[2:]
        else:
            kind = output
        if not parts or parts[-1][0] != kind:
            parts.append((kind, []))
        parts[-1][1].append(line)
    return textwrap.indent("\n\n".join("\n".join([f"```{kind}", *lines, "```"]) for kind, lines in parts), block[1])


def adapt(markdown: str) -> str:
    """Removes what only the tests of the examples read, and redirects the links that leave `docs`."""
    markdown = re.sub(r"(?m)^ *<!-- test: .* -->$", "", markdown)
    markdown = OUTSIDE_LINK.sub(include, CONSOLE.sub(split_console, markdown))
    # Zensical checks only the links to pages.
    for path in re.findall(r"\]\(([^():#]+)\)", markdown):
        if path.startswith("/") or not (COPIES / path).is_file():
            sys.exit(f"docs: a page links to {path}, which is not a file of the manual")
    return markdown


def label_cells(table: re.Match[str]) -> str:
    """Marks a table of sentences, and gives each cell its heading, so that a phone can stack the cells."""

    def texts(tag: str) -> list[str]:
        return [re.sub(r"<.*?>", "", cell) for cell in re.findall(rf"(?s)<{tag}\b.*?>(.*?)</{tag}>", table[0])]

    if not texts("th") or all(len(cell.split()) < SENTENCE_WORDS for cell in texts("td")):
        return table[0]
    headings = itertools.cycle(heading.replace('"', "&quot;") for heading in texts("th"))
    labelled = re.sub(r"<td\b", lambda _: f'<td data-heading="{next(headings)}"', table[0])
    return labelled.replace("<table", "<table data-sentences", 1)


def finish(html: str) -> str:
    """Turns the Sphinx roles of docstrings into links, labels table cells, and unescapes their bars."""

    def link(role: re.Match[str]) -> str:
        anchor, code = "hearth." + re.sub(r"^hearth\.", "", role[1]), f"<code>{role[1]}</code>"
        return f'<a href="#{anchor}">{code}</a>' if f'id="{anchor}"' in html else code

    linked = re.sub(r":(?:attr|class|exc|func|meth):<code>([\w.]+)</code>", link, html)
    linked = re.sub(r"(?s)<table>.*?</table>", label_cells, linked)
    return re.sub(r"<td.*?</td>", lambda cell: cell[0].replace("\\|", "|"), linked)


def main() -> None:
    """Exits with a message if a page or a name is missing, or if a link is broken."""
    navigation = (ROOT / "mkdocs.yml").read_text(encoding="utf-8").split()
    omitted = [page.name for page in ROOT.glob("docs/*.md") if page.name not in navigation]
    if gaps := [*gaps_in_the_reference(), *(f"docs/{name} is not in mkdocs.yml" for name in omitted)]:
        sys.exit("\n".join(f"docs: {gap}" for gap in gaps))
    shutil.rmtree(COPIES, ignore_errors=True)
    shutil.copytree(ROOT / "docs", COPIES)
    for name in TOP_PAGES:
        text = (ROOT / name).read_text(encoding="utf-8")
        text = re.sub(r"\]\((?!#|\w+://)", "](../", text).replace("](../docs/", "](")
        (COPIES / name).write_text(text, encoding="utf-8")
    for page in COPIES.glob("*.md"):
        page.write_text(adapt(page.read_text(encoding="utf-8")), encoding="utf-8")
    if subprocess.run(["zensical", "build", "--clean", "--strict"], cwd=ROOT).returncode:
        sys.exit("docs: the site has faults; see above")
    for page in SITE.glob("*.html"):
        page.write_text(finish(page.read_text(encoding="utf-8")), encoding="utf-8")


if __name__ == "__main__":
    main()
