"""Files with secrets, as editors save them."""

from unittest import mock

import pytest

from consensus.cli.secret_files import read_accepted_secret, read_secret
from consensus.errors import ConfigError
from consensus.hosting.start import engines
from consensus.runtime.user_files import read_password
from consensus.settings import MemberSettings


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("text", ["", "\n", "\r\n"])
def test_an_emptied_file_has_no_accepted_secret(tmp_path, encoding, text):
    (tmp_path / "accepted").write_bytes(text.encode(encoding))
    assert read_accepted_secret(tmp_path / "accepted") == b""


@pytest.mark.parametrize("read", [read_secret, read_accepted_secret, read_password])
def test_wrong_files_are_explained(tmp_path, read):
    (path := tmp_path / "saved").write_text("0123456789abcdef", encoding="utf-16")
    with pytest.raises(ConfigError, match=r"-file: cannot read .*saved: it is UTF-16: save it as"):
        read(path)
    with path.open("wb") as file:
        file.truncate(3 * 2**30)
    with pytest.raises(ConfigError, match=r"saved: it has more than \d+ bytes"):
        read(path)


def test_a_secret_can_be_binary_and_a_password_cannot(tmp_path):
    (path := tmp_path / "saved").write_bytes(bytes(range(255, 200, -2)) + b"\n")
    assert read_secret(path) == bytes(range(255, 200, -2))
    with pytest.raises(ConfigError, match="saved is not UTF-8: save it as UTF-8"):
        read_password(path)


def test_a_secret_keeps_its_mark_as_the_password_of_pysyncobj(tmp_path):
    secret = "\ufeff0123456789abcdef"
    settings = MemberSettings(
        name="a", members={"a": "127.0.0.1:1"}, directory=tmp_path, secret=f"{secret}\r\n"
    )
    with mock.patch("consensus.engines.pysyncobj.PySyncObjEngine") as engine:
        engines._pysyncobj_engine(settings)
    assert engine.call_args.kwargs["password"] == secret


def test_a_password_keeps_its_mark_as_in_0_12(tmp_path):
    (path := tmp_path / "saved").write_bytes("\ufeffpassword\r\n".encode())
    assert read_password(path) == "\ufeffpassword"
