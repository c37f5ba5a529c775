"""The source distribution has all that a build needs."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
# With `concat!`, the first text names a directory.
INCLUDE = re.compile(r'include_(?:str|bytes)!\(\s*(?:concat!\(\s*)?"([^"]+)"')


@pytest.fixture(scope="module")
def unpacked(tmp_path_factory: pytest.TempPathFactory) -> Path:
    out = tmp_path_factory.mktemp("sdist")
    subprocess.run([sys.executable, "-m", "maturin", "sdist", "--out", out], cwd=ROOT, check=True)
    subprocess.run(["tar", "xzf", *out.glob("*.gz"), "--strip-components=1"], cwd=out, check=True)
    return out


def test_it_has_the_files_that_are_compiled_in(unpacked: Path) -> None:
    included = [
        (source.parent / path).resolve()
        for source in ROOT.glob("crates/*/src/**/*.rs")
        for path in INCLUDE.findall(source.read_text(encoding="utf-8"))
    ]
    listed = subprocess.check_output(["git", "ls-files", *included], cwd=ROOT, text=True)
    assert "web/index.html" in listed
    assert [name for name in listed.splitlines() if not (unpacked / name).is_file()] == []


def test_its_lock_file_fits_its_workspace(unpacked: Path) -> None:
    command = ["cargo", "metadata", "--locked", "--format-version=1"]
    subprocess.run(command, cwd=unpacked, stdout=subprocess.DEVNULL, check=True)
