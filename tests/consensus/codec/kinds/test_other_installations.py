"""Values of classes that only Windows or an earlier pydantic creates."""

from pathlib import Path, PurePath, PureWindowsPath, WindowsPath

import pydantic
import pydantic_core
import pytest

from consensus.codec import ValueCodec
from consensus.codec.corrections import as_release
from consensus.codec.kinds.forms import standard_form
from consensus.runtime.releases import RELEASE_0_5


def test_the_path_of_a_windows_client_arrives_as_a_path():
    pure = PureWindowsPath(r"reports\2030\may.txt")
    path = object.__new__(WindowsPath)  # its constructor works only on Windows
    for slot in PurePath.__slots__:
        if hasattr(pure, slot):
            setattr(path, slot, getattr(pure, slot))
    codec = ValueCodec()
    assert codec.dumps([path]) == codec.dumps([Path("reports/2030/may.txt")])


@pytest.mark.parametrize(
    ("name", "url"),
    [
        ("AnyUrl", pydantic_core.Url("https://example.org/a?b=1")),
        ("PostgresDsn", pydantic_core.MultiHostUrl("postgresql+psycopg://one:1,two:2/shop")),
    ],
)
def test_a_url_of_pydantic_2_9_is_stored_from_the_activation_on(monkeypatch, request, name, url):
    standard_form.cache_clear()
    request.addfinalizer(standard_form.cache_clear)
    codec = ValueCodec()
    with monkeypatch.context() as earlier:
        earlier.setattr(pydantic, "AnyUrl", pydantic_core.Url)
        earlier.setattr(pydantic, "PostgresDsn", pydantic_core.MultiHostUrl)
        text = codec.dumps(url)
        assert codec.loads(text) == url
        with as_release(RELEASE_0_5), pytest.raises(TypeError, match="cannot be replicated"):
            codec.dumps(url)
    assert codec.loads(text) == getattr(pydantic, name)(str(url))
