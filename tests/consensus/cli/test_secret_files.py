"""Files with secrets, as editors save them."""

import pytest

from consensus.cli.secret_files import read_accepted_secret, read_password
from consensus.errors import ConfigError


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("text", ["", "\n", "\r\n"])
def test_an_emptied_file_has_no_accepted_secret(tmp_path, encoding, text):
    (tmp_path / "accepted").write_bytes(text.encode(encoding))
    assert read_accepted_secret(tmp_path / "accepted") == b""


def test_a_password_in_another_encoding_is_explained(tmp_path):
    (tmp_path / "password").write_text("secret", encoding="utf-16")
    with pytest.raises(ConfigError, match="save it as UTF-8"):
        read_password(tmp_path / "password")
