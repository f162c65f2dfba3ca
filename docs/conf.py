"""Sphinx's settings for the documentation site, which `tox -e docs` builds from the repository's Markdown files.

The pages are written for GitHub, so this file adds what only a site needs: a navigation that follows docs/README.md,
and a page for each source file or folder that a link leads to.
"""

import html
import os
import re
from collections.abc import Iterator
from pathlib import Path

from docutils import nodes
from pygments.lexers import find_lexer_class_for_filename
from sphinx import addnodes
from sphinx.application import Sphinx
from sphinx.util.osutil import relative_uri

project = "raft-bench"
extensions = ["myst_parser"]
root_doc = "docs/README"
include_patterns = ["*.md", "docs/**.md", "examples/*.md", "examples/*/*.md", "findings/**.md"]
exclude_patterns = [".*", "build", "runs", "**/node_modules", "**/target"]
nitpicky = True
smartquotes = False  # They would turn --option into a dash.
myst_heading_anchors = 4
html_theme = "furo"
html_title = project
html_show_copyright = False
html_copy_source = False
html_use_index = False

ROOT = Path(__file__).parents[1]
SUBPAGES = ("examples/README", "findings/README")
"""The indexes whose pages are the READMEs of the folders beside them."""
linked_sources: set[Path] = set()


def add_navigation(_app: Sphinx, name: str, source: list[str]) -> None:
    """Make each section of the index a part of the navigation. Sphinx then reports any page that the index lacks."""
    if name in SUBPAGES:
        source[0] += toctree(":glob:", "*/README")
    elif name == root_doc:
        for section in source[0].split("\n## ")[1:]:
            title = section.partition("\n")[0]
            links = re.findall(r"(?m)^- \[(.+?)\]\((.+?)\.md\)", section)
            source[0] += toctree(f":caption: {title}", *(f"{text} <{page}>" for text, page in links))


def toctree(*lines: str) -> str:
    return "\n".join(["", "```{toctree}", ":hidden:", *lines, "```", ""])


def link_to_sources(app: Sphinx, doctree: nodes.document) -> None:
    """Point each link to a file or folder of the repository to a page that shows it."""
    name = app.env.docname
    for link in [*doctree.findall(addnodes.download_reference), *doctree.findall(addnodes.pending_xref)]:
        path = Path(os.path.normpath((ROOT / name).parent / link["reftarget"]))
        if link["refdomain"] != "doc" and path.exists():
            linked_sources.add(path)
            address = relative_uri(name, page_of(path)) + ".html"
            link.replace_self(nodes.reference("", "", *link.children, refuri=address, internal=True))


def page_of(path: Path) -> str:
    return f"source/{path.relative_to(ROOT)}"


def files_in(folder: Path) -> list[Path]:
    return sorted(file for file in folder.iterdir() if file.is_file() and file.suffix)  # Not a built program.


def source_pages(app: Sphinx) -> Iterator[tuple[str, dict[str, str], str]]:
    in_folders = [file for path in linked_sources if path.is_dir() for file in files_in(path)]
    for path in sorted(linked_sources.union(in_folders)):
        title = html.escape(str(path.relative_to(ROOT)))
        content = list_folder(path) if path.is_dir() else highlight(app, path)
        yield page_of(path), {"title": title, "body": f"<h1>{title}</h1>{content}"}, "page.html"


def list_folder(folder: Path) -> str:
    items = [f'<li><a href="{folder.name}/{file.name}.html">{file.name}</a></li>' for file in files_in(folder)]
    return f"<ul>{''.join(items)}</ul>"


def highlight(app: Sphinx, file: Path) -> str:
    lexer = find_lexer_class_for_filename(file.name)
    language = lexer.aliases[0] if lexer else "text"
    return app.builder.highlighter.highlight_block(file.read_text(), language, force=True)


def write_front_page(app: Sphinx, _error: Exception | None) -> None:
    redirect = f'<!doctype html><meta http-equiv="refresh" content="0; url={root_doc}.html"><title>{project}</title>'
    Path(app.outdir, "index.html").write_text(redirect)


def setup(app: Sphinx) -> None:
    app.connect("source-read", add_navigation)
    app.connect("doctree-read", link_to_sources, priority=400)  # Before Sphinx collects the files to download.
    app.connect("html-collect-pages", source_pages)
    app.connect("build-finished", write_front_page)
