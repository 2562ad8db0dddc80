"""Checks that each relative link in a Markdown file leads to a file, and to the heading that it names."""

import re
import subprocess
import sys
from pathlib import Path

CODE_BLOCK = re.compile(r"^ *```.*?^ *```$", re.MULTILINE | re.DOTALL)
HEADING = re.compile(r"^#+ (.*)$", re.MULTILINE)
RELATIVE_LINK = re.compile(r"\]\((?!https?://)([^)\s]+)\)")


def prose(page: Path) -> str:
    return CODE_BLOCK.sub("", page.read_text())


def anchors(page: Path) -> list[str]:
    """The IDs that GitHub gives the headings."""
    headings = HEADING.findall(prose(page))
    return [re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings]


def has_target(page: Path, link: str) -> bool:
    path, _, anchor = link.partition("#")
    target = page.parent / path if path else page
    if not target.exists():
        return False
    return not anchor or anchor in anchors(target)


def main() -> int:
    listing = ["git", "ls-files", "--cached", "--others", "--exclude-standard", "*.md"]
    pages = [Path(name) for name in subprocess.check_output(listing, text=True).splitlines()]
    links = 0
    code = 0
    # Git also lists a deleted file, until its deletion is staged.
    for page in filter(Path.exists, pages):
        for link in RELATIVE_LINK.findall(prose(page)):
            links += 1
            if not has_target(page, link):
                print(f"{page}: {link} leads nowhere; correct the link, or the heading", file=sys.stderr)
                code = 1
    print(f"{links} links were checked")
    return code


if __name__ == "__main__":
    sys.exit(main())
