"""MkDocs hooks: adapt pages that are written for a repository viewer, and check the Python reference."""

from __future__ import annotations

import logging
import re
from collections.abc import Iterator
from pathlib import Path

import griffe
from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files

ROOT = Path(__file__).resolve().parents[2]
TOP_PAGES = ("CHANGELOG.md", "SECURITY.md")
OUTSIDE_LINK = re.compile(r"(?<=\]\()\.\./([^)#]+)")

# A warning of this logger fails a strict build.
log = logging.getLogger("mkdocs.hooks")


def undocumented(item: griffe.Object | griffe.Alias) -> Iterator[str]:
    """Yields the paths of an object and of its public members, if they have no docstring."""
    if not item.docstring:
        yield item.path
    if item.is_class:
        for name, member in item.all_members.items():
            if not name.startswith("_"):
                yield from undocumented(member)


def on_pre_build(**_: object) -> None:
    """Warns of each public name that the reference would leave out."""
    package = griffe.load("hearth", search_paths=[ROOT / "python"])
    listed = (ROOT / "docs/python.md").read_text(encoding="utf-8").splitlines()
    for name in package.exports or ():
        if f"::: hearth.{name}" not in listed:
            log.warning("hearth.%s is public, but not in docs/python.md", name)
        for path in undocumented(package[str(name)]):
            log.warning("%s is public, but has no docstring", path)


def site_path(path: str) -> str:
    """Returns where a file from outside `docs` is in the site. Markdown that is not a page stays plain text."""
    if path in TOP_PAGES:
        return path
    return f"files/{path}.txt" if path.endswith(".md") else f"files/{path}"


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Adds the pages at the top of the repository, and the other files that pages link to."""
    for name in TOP_PAGES:
        text = (ROOT / name).read_text(encoding="utf-8")
        text = re.sub(r"\]\((?!#|\w+://)", "](../", text).replace("](../docs/", "](")
        files.append(File.generated(config, name, content=text))
    linked = {path for page in files.documentation_pages() for path in OUTSIDE_LINK.findall(page.content_string)}
    for path in sorted(linked.difference(TOP_PAGES)):
        # MkDocs itself reports a link to a missing file.
        if (ROOT / path).is_file():
            files.append(File.generated(config, site_path(path), abs_src_path=str(ROOT / path)))
    return files


def on_page_markdown(markdown: str, **_: object) -> str:
    """Removes what only the tests of the examples read, and redirects the links that leave `docs`."""
    markdown = re.sub(r"(?m)^ *<!-- test: .* -->$", "", markdown)
    # The lexer for consoles would take a command after `alpha$` for output.
    markdown = re.sub(r"(?m)^( *```)console\b.*", r"\1text", markdown)
    return OUTSIDE_LINK.sub(lambda link: site_path(link[1]), markdown)


def on_page_content(html: str, **_: object) -> str:
    """Turns the Sphinx roles of docstrings into links, and unescapes the bars in table cells."""

    def link(role: re.Match[str]) -> str:
        anchor, code = "hearth." + re.sub(r"^hearth\.", "", role[1]), f"<code>{role[1]}</code>"
        return f'<a href="#{anchor}">{code}</a>' if f'id="{anchor}"' in html else code

    linked = re.sub(r":(?:attr|class|exc|func|meth):<code>([\w.]+)</code>", link, html)
    return re.sub(r"<td.*?</td>", lambda cell: cell[0].replace("\\|", "|"), linked)
