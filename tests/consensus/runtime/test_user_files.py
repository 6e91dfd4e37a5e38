"""Text as editors save it, and files that are given by mistake."""

import io

import pytest

from consensus.errors import ConfigError
from consensus.runtime import user_files
from consensus.runtime.security.certificates import Certificates
from tests.pki.issuing import authority, leaf, write_files


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("ending", ["\n", "\r\n", "\r", "\r\r\n"])
@pytest.mark.parametrize("last", [["b"], ["b", ""]])
def test_marks_and_line_endings_do_not_change_a_text(tmp_path, encoding, ending, last):
    (tmp_path / "text").write_bytes(ending.join(["ä\u2028 ", "", *last]).encode(encoding))
    assert user_files.read_text(tmp_path / "text") == "ä\u2028 \n\nb\n"


@pytest.mark.parametrize(("encoding", "line"), [("utf-16", 1), ("latin-1", 2)])
def test_another_encoding_is_rejected(encoding, line):
    with pytest.raises(OSError, match=f"line {line} is not UTF-8: save the text as UTF-8"):
        list(user_files.text_lines(io.BytesIO("a\nä\n".encode(encoding))))


def test_the_limit_is_exact(tmp_path):
    (path := tmp_path / "file").write_bytes(bytes(100_000))
    assert user_files.read_bytes(path, 100_000) == bytes(100_000)
    with pytest.raises(OSError, match="more than 99999 bytes") as caught:
        user_files.read_bytes(path, 99_999)
    assert caught.value.filename == str(path)


@pytest.mark.parametrize("name", ["cert", "key", "trusted_ca"])
def test_wrong_certificate_files_are_explained(tmp_path, name):
    files = write_files(tmp_path, [leaf(root := authority("root"))], [root])
    path = getattr(files, name)
    path.write_text(path.read_text(), "utf-16")
    with pytest.raises(ConfigError, match=f"{path.name}: it is UTF-16: save it as UTF-8"):
        Certificates(peers=files)
    with path.open("wb") as file:
        file.truncate(3 * 2**30)
    with pytest.raises(ConfigError, match=f"{path.name}: it has more than"):
        Certificates(peers=files)
