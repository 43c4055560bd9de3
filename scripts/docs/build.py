"""Builds the manual's site into target/site with Zensical, and checks the Python reference.

The pages are written for a repository viewer, and for the tests of their examples. Zensical gets adapted copies.
"""

from __future__ import annotations

import itertools
import os
import re
import shutil
import subprocess
import sys
import textwrap
from pathlib import Path

import python_reference

ROOT = Path(__file__).resolve().parents[2]
#: `docs_dir` and `site_dir` of mkdocs.yml.
COPIES = ROOT / "target/manual"
SITE = ROOT / "target/site"
TOP_PAGES = ("CHANGELOG.md", "SECURITY.md")
#: Code, or else the path of a link that has no scheme.
LINK = re.compile(r"(?s)```.*?```|(?<=\]\()([^():#\s]+)(?=[#)])")
CONSOLE = re.compile(r"(?ms)^( *)```console\b[^\n]*\n(.*?)^\1```$")
PROMPT = re.compile(r"([a-z]*)\$ (.*)")
#: A table cell with this many words is too long for a narrow column.
SENTENCE_WORDS = 10


def copy_of(file: Path) -> Path:
    """Returns the place of a file among the copies. Markdown that is not part of the manual stays plain text."""
    path = file.relative_to(ROOT)
    if path.is_relative_to("docs"):
        return COPIES / path.relative_to("docs")
    if str(path) in TOP_PAGES:
        return COPIES / path
    return COPIES / "files" / (f"{path}.txt" if path.suffix == ".md" else path)


def redirect(page: Path, link: str) -> str:
    """Returns a link of a page as its copy needs it. A file from outside the manual is copied into the site."""
    file = (page.parent / link).resolve()
    # Zensical checks only the links to pages.
    if link.startswith("/") or not file.is_file() or not file.is_relative_to(ROOT):
        sys.exit(f"docs: {page.relative_to(ROOT)} links to {link}, which is not a file of the repository")
    copy = copy_of(file)
    if not copy.exists():
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(file, copy)
    return os.path.relpath(copy, copy_of(page).parent)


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


def adapt(page: Path) -> str:
    """Removes what only the tests of the examples read, and redirects the links that leave `docs`."""
    markdown = re.sub(r"(?m)^ *<!-- test: .* -->$", "", page.read_text(encoding="utf-8"))
    markdown = LINK.sub(lambda link: redirect(page, link[1]) if link[1] else link[0], markdown)
    return CONSOLE.sub(split_console, markdown)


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
    """Labels table cells, and unescapes their bars."""
    html = re.sub(r"(?s)<table>.*?</table>", label_cells, html)
    return re.sub(r"<td.*?</td>", lambda cell: cell[0].replace("\\|", "|"), html)


def main() -> None:
    """Exits with a message if a page is missing or out of date, or if a link is broken."""
    python_reference.check()
    pages = [*sorted(ROOT.glob("docs/**/*.md")), *(ROOT / name for name in TOP_PAGES)]
    present = {str(copy_of(page).relative_to(COPIES)) for page in pages}
    listed = set(re.findall(r"(?m)^ *- (?:.*: )?(\S+\.md)$", (ROOT / "mkdocs.yml").read_text(encoding="utf-8")))
    gaps = [f"docs: {name} is not in mkdocs.yml" for name in sorted(present - listed)]
    gaps += [f"docs: mkdocs.yml lists {name}, which does not exist" for name in sorted(listed - present)]
    if gaps:
        sys.exit("\n".join(gaps))
    shutil.rmtree(COPIES, ignore_errors=True)
    shutil.copytree(ROOT / "docs", COPIES)
    for page in pages:
        copy_of(page).write_text(adapt(page), encoding="utf-8")
    if subprocess.run(["zensical", "build", "--clean", "--strict"], cwd=ROOT).returncode:
        sys.exit("docs: the site has faults; see above")
    for page in SITE.rglob("*.html"):
        page.write_text(finish(page.read_text(encoding="utf-8")), encoding="utf-8")


if __name__ == "__main__":
    main()
