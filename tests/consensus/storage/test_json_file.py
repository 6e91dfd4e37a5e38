import pytest

from consensus.errors import StorageError
from consensus.storage.json_file import JsonFile


def number(content):
    return int(content["number"])


@pytest.mark.parametrize("is_synced", [True, False])
def test_a_file_is_private_and_has_what_was_written_last(tmp_path, is_synced):
    file = JsonFile("a.json", is_synced=is_synced)
    assert file.read(tmp_path, number) is None
    for each in (1, 2):
        file.write(tmp_path, {"number": each})
    (path,) = tmp_path.iterdir()
    assert (file.read(tmp_path, number), path.stat().st_mode & 0o777) == (2, 0o600)


def test_a_member_without_a_directory_has_no_file():
    JsonFile("a.json").write(None, {"number": 1})
    assert JsonFile("a.json").read(None, number) is None


@pytest.mark.parametrize("data", [b"", b"\xff", b"[]", b"{}", b'{"number": Infinity}'])
def test_a_damaged_file_is_an_error_only_if_it_has_a_remedy(tmp_path, data):
    (tmp_path / "a.json").write_bytes(data)
    assert JsonFile("a.json").read(tmp_path, number) is None
    with pytest.raises(StorageError, match=r"a\.json cannot be read: .*\. Remove it$"):
        JsonFile("a.json", "Remove it").read(tmp_path, number)
