"""Copies the clients to where a test imports them."""

import shutil
from pathlib import Path

PACKAGES = Path(__file__).resolve().parents[3] / "src/packages"
# A module with this text stands for the package itself.
ALIAS = "import sys\n\nsys.modules[__name__] = sys.modules['keva']\n"


def copy_modules(directory: Path) -> None:
    """Copies both clients as their packages have them."""
    shutil.copytree(PACKAGES / "python/keva", directory / "keva")
    shutil.copytree(PACKAGES / "node/lib", directory / "lib")
    shutil.copy(PACKAGES / "node/keva.mjs", directory)


def copy_joined(joined: Path, directory: Path) -> None:
    """Copies the files of joined.sh. The names of the modules lead to keva.py, so that keva.aio uses it."""
    package = directory / "keva"
    package.mkdir()
    for module in PACKAGES.glob("python/keva/_[a-z]*.py"):
        (package / module.name).write_text(ALIAS)
    shutil.copy(PACKAGES / "python/keva/aio.py", package)
    shutil.copy(joined / "keva.py", package / "__init__.py")
    shutil.copy(joined / "keva.mjs", directory)
