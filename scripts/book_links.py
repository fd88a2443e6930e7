#!/usr/bin/env python3
"""An mdBook preprocessor for links that leave docs/. They work in the repository, but not in the built book.

The pages in INCLUDED are copied into the book. A link to any other file is replaced by its text and the file's path.
"""

import json
import posixpath
import re
import sys
from pathlib import Path
from typing import Any

SOURCE = "docs"
# Maps a page that must stay outside docs/ to the chapter that it replaces.
INCLUDED = {"README.md": "docs/introduction.md"}

# Code is matched first, so that it is left unchanged.
LINK = re.compile(r"```.*?```|`[^`]*`|\[(?P<text>[^\[\]]+)\]\((?P<target>[^)\s]+)\)", re.DOTALL)
DEFINITION = re.compile(r"^\[([^\]]+)\]: (\S+)$", re.MULTILINE)


def inline_references(text: str) -> str:
    """Turns each `[text][name]` into an inline link."""
    for name, target in DEFINITION.findall(text):
        text = text.replace(f"][{name}]", f"]({target})").replace(f"[{name}][]", f"[{name}]({target})")
    return text


def rewrite_links(text: str, origin: str, chapter: str) -> str:
    """Adapts the links of the file `origin` to the book's page `chapter`. Both are relative to the repository."""

    def rewrite(link: re.Match[str]) -> str:
        if link["target"] is None or re.match(r"#|\w+:", link["target"]):
            return link[0]
        file, separator, anchor = link["target"].partition("#")
        path = posixpath.normpath(posixpath.join(posixpath.dirname(origin), file))
        path = INCLUDED.get(path, path)
        if path.startswith(f"{SOURCE}/"):
            return f"[{link['text']}]({posixpath.relpath(path, posixpath.dirname(chapter))}{separator}{anchor})"
        return f"`{path}`" if path.endswith(link["text"].strip("`")) else f"{link['text']} (`{path}`)"

    return LINK.sub(rewrite, inline_references(text))


def process(items: list[Any], root: Path) -> None:
    origins = {chapter: origin for origin, chapter in INCLUDED.items()}
    for item in items:
        if not isinstance(item, dict) or "Chapter" not in item:
            continue
        chapter = item["Chapter"]
        path = f"{SOURCE}/{Path(chapter['source_path']).as_posix()}"
        text = (root / origins[path]).read_text(encoding="utf-8") if path in origins else chapter["content"]
        chapter["content"] = rewrite_links(text, origins.get(path, path), path)
        process(chapter["sub_items"], root)


def main() -> None:
    # mdBook first calls `supports RENDERER`, and success means yes.
    if len(sys.argv) > 1:
        return
    context, book = json.load(sys.stdin.buffer)
    process(book["items"], Path(context["root"]))
    json.dump(book, sys.stdout)


if __name__ == "__main__":
    main()
