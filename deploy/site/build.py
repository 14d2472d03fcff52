#!/usr/bin/env python3
"""Makes a searchable site of the documentation, and fails if a link in it leads nowhere:
    deploy/site/build.py site        # the folder to make; open site/index.html
Needs mdBook, and no network. The indexes, docs/README.md and docs/internals/README.md, say in which order the pages stand.
"""
import html.parser, os, pathlib, re, shutil, subprocess, sys, tempfile, urllib.parse

REPOSITORY = pathlib.Path(__file__).resolve().parents[2]
CONFIGURATION = REPOSITORY / "deploy/site"


def entries(text, folder, indent=""):
    """The link that opens each item in a part of an index. The items of the internals' index follow the link to it."""
    for title, link in re.findall(r"^( *- \[[^]\n]+\])\(([^)]+)\)", text, re.MULTILINE):
        name = os.path.normpath(f"{folder}/{link}")
        yield f"{indent}{title}({name})"
        if name == "docs/internals/README.md":
            yield from entries((REPOSITORY / name).read_text(), "docs/internals", "  ")


def summary():
    """mdBook's table of contents: the sections of the index that list pages, with their entries."""
    lines = ["# Summary", "", "[Quorate](README.md)", "[Index](docs/README.md)"]
    for section in (REPOSITORY / "docs/README.md").read_text().split("\n## ")[1:]:
        if items := list(entries(section, "docs")):
            lines += ["", "# " + section.splitlines()[0], "", *items]
    return "\n".join(lines) + "\n"


def lay_out(pages):
    """Puts the pages into a folder, as they lie in the repository, with the files that they link to."""
    shutil.copytree(REPOSITORY / "docs", pages / "docs")
    (pages / "SUMMARY.md").write_text(summary())
    for name in re.findall(r"\]\(([^)]+\.md)\)", summary()):
        if not (REPOSITORY / name).exists():
            sys.exit(f"docs/README.md: there is no {name}")
        shutil.copy(REPOSITORY / name, pages / name)
        for link in re.findall(r"\]\((?!\w+:|#)([^)#\s]+)", (REPOSITORY / name).read_text()):
            linked = pathlib.Path(os.path.normpath(REPOSITORY / pathlib.Path(name).parent / link))
            copy = pages / linked.relative_to(REPOSITORY)
            copy.parent.mkdir(parents=True, exist_ok=True)
            if linked.is_dir():
                shutil.copytree(linked, copy, dirs_exist_ok=True)
                files = "".join(f'<li><a href="{one.name}">{one.name}</a>' for one in sorted(linked.iterdir()) if one.is_file())
                (copy / "index.html").write_text(f"<!doctype html><title>{copy.name}</title><ul>{files}</ul>")
            elif linked.exists() and linked.suffix != ".md":
                shutil.copy(linked, copy)


class Page(html.parser.HTMLParser):
    """What a page links to, and what in it can be linked to."""

    def __init__(self, file):
        super().__init__()
        self.links, self.ids = [], {""}
        self.feed(file.read_text())

    def handle_starttag(self, tag, attributes):
        attributes = dict(attributes)
        self.ids.add(attributes.get("id", ""))
        self.links += [attributes[name] for name in ("href", "src") if attributes.get(name)]


def broken(site):
    """Links that lead nowhere."""
    pages = {file: Page(file) for file in site.rglob("*.html")}
    for file, page in pages.items():
        for link in page.links:
            parts = urllib.parse.urlsplit(link)
            if parts.scheme or parts.netloc:
                continue
            target = pathlib.Path(os.path.normpath(file.parent / urllib.parse.unquote(parts.path))) if parts.path else file
            target = target / "index.html" if target.is_dir() else target
            if not target.exists() or (target in pages and urllib.parse.unquote(parts.fragment) not in pages[target].ids):
                yield f"{file.relative_to(site)}: {link}"


site = pathlib.Path(sys.argv[1]).resolve()
with tempfile.TemporaryDirectory() as folder:
    shutil.copy(CONFIGURATION / "book.toml", folder)
    lay_out(pathlib.Path(folder) / "pages")
    subprocess.run(["mdbook", "build", folder, "--dest-dir", site], check=True)
    # mdBook renames a README to index.html, but links to it go by the name of its source.
    for name in re.findall(r"\]\(([^)]*README)\.md\)", summary()):
        shutil.copy((site / name).with_name("index.html"), site / f"{name}.html")
    found = sorted(set(broken(site)))
sys.exit("\n".join(["Links that lead nowhere:", *found]) if found else 0)
