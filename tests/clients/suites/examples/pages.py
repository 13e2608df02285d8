"""Reads the pages in docs/develop. As a program, checks that their code is that of the examples."""

import re
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[4]
SOURCES = {
    "python": ROOT / "examples/python/example.py",
    "javascript": ROOT / "examples/javascript/example.mjs",
    "go": ROOT / "examples/go/main.go",
}
BLOCK = re.compile(r"^```(\w*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)


def output(language: str) -> str:
    """Returns what a page says that its example prints."""
    return "".join(text for kind, text in blocks(language) if kind == "text")


def missing_code(language: str) -> list[str]:
    """Returns the code of a language's page, and of the shared one, that its example lacks."""
    pieces = []
    for kind, text in blocks(language) + blocks("libraries"):
        if kind == "sh":
            # The example has its commands in a comment.
            pieces += text.splitlines(keepends=True)
        elif kind != "text":
            pieces.append(text)
    assert blocks(language), f"{language}.md has no code"

    source = SOURCES[language].read_text()
    return [piece for piece in pieces if piece not in source]


def blocks(page: str) -> list[tuple[str, str]]:
    """Returns the kind and the text of each fenced block of a page."""
    return BLOCK.findall((ROOT / f"docs/develop/{page}.md").read_text())


def main() -> None:
    errors = []
    for language, source in SOURCES.items():
        for code in missing_code(language):
            errors.append(f"a page has code that {source.relative_to(ROOT)} lacks:\n{code}")
    if errors:
        sys.exit("\n".join(errors))


if __name__ == "__main__":
    main()
