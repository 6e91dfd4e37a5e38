"""Rotation of log files."""

from __future__ import annotations

import gzip
from contextlib import closing
from pathlib import Path

import pytest

from consensus.errors import ConfigError
from kvstore.server.logrotation import RotatingFile, Rotation, parse_rotation

LINES = [b"line %04d\n" % number for number in range(20)]


def write(path: Path, rotation: Rotation) -> list[Path]:
    """Write ``LINES``; return all files, the oldest first."""
    with closing(RotatingFile(path, rotation)) as file:
        for line in LINES:
            file.write(line)
    return sorted(path.parent.iterdir())


def test_no_line_is_lost_or_split(tmp_path: Path) -> None:
    contents = [path.read_bytes() for path in write(tmp_path / "new/a.log", Rotation(45))]
    assert b"".join(contents) == b"".join(LINES)
    assert {len(content) for content in contents} == {40}


def test_the_newest_files_are_kept_and_compressed(tmp_path: Path) -> None:
    *old, current = write(tmp_path / "a.log", Rotation(40, backups_max=2, compress=True))
    assert b"".join(gzip.decompress(path.read_bytes()) for path in old) == b"".join(LINES[8:16])
    assert current.read_bytes() == b"".join(LINES[16:])


def test_only_own_files_expire(tmp_path: Path) -> None:
    others = {"a-notes.log", "a-b-2001-01-01T00-00-00.000.log"}
    for name in (*others, "a-2001-01-01T00-00-00.000.log.gz"):
        (tmp_path / name).touch()
    names = {path.name for path in write(tmp_path / "a.log", Rotation(100, age_max_s=3600))}
    (recent,) = names - others - {"a.log"}
    assert others < names
    assert not recent.startswith("a-2001")


def test_the_file_grows_if_it_cannot_be_renamed(tmp_path: Path) -> None:
    (only,) = write(tmp_path / ("a" * 250), Rotation(40))
    assert only.read_bytes() == b"".join(LINES)


def test_options() -> None:
    warnings: list[str] = []
    found = parse_rotation('{"MaxAge": 2, "maxsize": 0, "compress": true, "size": 1}', warnings)
    assert found == Rotation(100 * 1024**2, age_max_s=172_800, compress=True)
    assert len(warnings) == 1


@pytest.mark.parametrize(
    "text", ["{", "[]", '{"maxsize": true}', '{"maxage": -1}', '{"compress": 1}']
)
def test_wrong_options(text: str) -> None:
    with pytest.raises(ConfigError, match=r"^--log-rotation-config-json"):
        parse_rotation(text, [])
