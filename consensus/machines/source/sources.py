"""A label that is a hash of source files.

The hash is a frozen format: another result would make each upgrade of Raftyard need a switch.

1. A module gives its file. A package gives the ``.py`` and ``.sql`` files below its directory,
   without ``__pycache__`` and without names that begin with a dot.
2. A file's name is its path from the directory that contains the module or package, with slashes
   and in Unicode's form NFC. So a script, which does not know its package, gets the same name.
3. A file's digest is the SHA-256 of its bytes, without a UTF-8 BOM, and with LF for CRLF and CR.
4. The label is the first 12 hexadecimal digits of the SHA-256 of this text in UTF-8: a line
   ``DIGEST  NAME`` for each file, sorted by name and digest, then an empty line, then ``extra``.
"""

from __future__ import annotations

import codecs
import hashlib
import importlib.util
import os
import sys
import unicodedata
from collections.abc import Iterable, Iterator
from importlib.machinery import BYTECODE_SUFFIXES, EXTENSION_SUFFIXES, PathFinder
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING, Final, NamedTuple

from consensus.errors import ConfigError

if TYPE_CHECKING:
    from importlib.resources.abc import Traversable

LABEL_DIGITS: Final = 12

_SOURCE_SUFFIXES: Final = (".py", ".sql")
_COMPILED_SUFFIXES: Final = (*BYTECODE_SUFFIXES, *EXTENSION_SUFFIXES)


class SourceFile(NamedTuple):
    """One file of a label. Only ``name`` and ``digest`` are hashed, unless the latter is empty."""

    name: str
    digest: str
    real_path: str
    is_missing: bool = False
    """Whether this stands for a module that is installed without its source."""

    def __str__(self) -> str:
        return f"{self.digest}  {self.name}"


# Both are keyed by the results of ``source_label``. A label can contain such a result, as
# f"shop-{source_label(...)}" does, so a subclass of ``str`` could not carry this information.
_FILES: Final[dict[str, list[SourceFile]]] = {}
_ERRORS: Final[dict[str, str]] = {}


def source_label(*modules: str, extra: str = "") -> str:
    """Return a label (build ID) computed from the source files of the given modules or packages.

    The function reads their ``.py`` and ``.sql`` files without importing anything. The label does
    not depend on the installation path, the operating system, or the versions of Python and
    Raftyard. If the source files are missing, a member fails to start, but a client can still use
    the class.

    Example::

        class Shop(MethodMachine, label=source_label("shop.domain")): ...

    Args:
        modules: the absolute names of all modules and packages that influence what your commands
            do. For a single-file program, pass ``__name__``.
        extra: an additional string to include in the hash, such as the version of a dependency.
    """
    if not modules or not all(isinstance(text, str) for text in (*modules, extra)):
        raise TypeError('source_label takes names of modules, as in source_label("shop.domain")')
    files: list[SourceFile] = []
    for module in modules:
        try:
            files += _files_of(module)
        except (ImportError, OSError) as error:
            label = f"no-source-{_short_hash(module)}"
            _ERRORS[label] = f"source_label cannot read the source of {module!r}: {error}"
            return label
    return _label_of_files(files, extra)


def modules_label(modules: Iterable[ModuleType]) -> str:
    """Return the label of exactly these modules' files; "" if one of them has no source.

    Unlike in ``source_label``, a package gives only its ``__init__.py``.
    """
    files = []
    for module in modules:
        path = getattr(module, "__file__", None)
        if not path or path.endswith(_COMPILED_SUFFIXES):
            return ""
        try:
            files.append(_read(_open(path), Path(path).name))
        except FileNotFoundError, PermissionError, KeyError:
            return ""  # a frozen application, dropped privileges, or a zip archive without the file
    return _label_of_files(files, "")


def _label_of_files(files: list[SourceFile], extra: str) -> str:
    files = sorted(set(files))
    listing = "".join(f"{file}\n" for file in files if file.digest)
    label = _short_hash(f"{listing}\n{extra}")
    _FILES[label] = files
    return label


def require_sources(label: str) -> None:
    """Raise ``ConfigError`` if a label is from a ``source_label`` that has found no source."""
    for part, error in _ERRORS.copy().items():
        if part in label:
            raise ConfigError(f"{error}. Correct the name, or install the .py files")


def source_files(label: str) -> list[SourceFile]:
    """Return the files from which this process has computed a label; none for a written label."""
    return [file for file in _found_files(label) if file.digest]


def ignored_files(label: str) -> list[str]:
    """Return the names of the files that a label omits for a suffix such as ``.SQL``."""
    return [file.name for file in _found_files(label) if not (file.digest or file.is_missing)]


def missing_sources(label: str) -> list[SourceFile]:
    """Return the modules of a label's packages that are installed without their source."""
    return [file for file in _found_files(label) if file.is_missing]


def source_path(module: ModuleType | None) -> str:
    """Return the ``real_path`` that a module's source has or would have; "" without a file."""
    path = getattr(module, "__file__", None)
    if not path:
        return ""
    if path.endswith(_COMPILED_SUFFIXES):
        path = Path(path).with_name(_source_name(Path(path).name))
    return os.path.realpath(path)


def _source_name(compiled_name: str) -> str:
    return f"{compiled_name.partition('.')[0]}.py"


def _found_files(label: str) -> list[SourceFile]:
    return [file for part, files in _FILES.copy().items() if part in label for file in files]


def _short_hash(text: str) -> str:
    return hashlib.sha256(text.encode(errors="surrogateescape")).hexdigest()[:LABEL_DIGITS]


def _files_of(module: str) -> list[SourceFile]:
    origin, directories = locate(module)
    if origin and origin.endswith(_COMPILED_SUFFIXES):
        raise ImportError("it is installed only in compiled form")
    if origin and not directories:
        return [_read(_open(origin), Path(origin).name)]
    package = module.rpartition(".")[2]
    files: list[SourceFile] = []
    for directory in map(_open, directories):
        if directory.is_dir():  # an editable installation adds names that are no directories
            files += _walk(directory, package, ())
    if not any(file.digest for file in files):
        raise ImportError("it has no source file")
    if origin and not _open(origin).is_file():  # a frozen application keeps only its data files
        files.append(_missing(f"{package}/__init__.py", origin))
    return files


def locate(module: str) -> tuple[str | None, list[str]]:
    """Return a module's file, and its directories if it is a package. Nothing is imported."""
    if loaded := sys.modules.get(module):
        return getattr(loaded, "__file__", None), list(getattr(loaded, "__path__", ()))
    parent, _, child = module.rpartition(".")
    if not child:
        spec = None
    elif not parent or parent in sys.modules:
        spec = importlib.util.find_spec(module)
    else:  # importlib.util.find_spec would import the parent
        _, directories = locate(parent)
        spec = PathFinder.find_spec(child, directories)
    if spec is None:
        raise ImportError("there is no such module")
    origin = spec.origin if spec.has_location else None
    return origin, list(spec.submodule_search_locations or ())


def _open(location: str) -> Traversable:
    """Return a file or directory, which may be inside a zip archive."""
    path = Path(location)
    archive = next((parent for parent in path.parents if parent.is_file()), None)
    if archive is None:
        return path
    import zipfile  # it would delay the start of every other program

    return zipfile.Path(archive).joinpath(path.relative_to(archive).as_posix())


def _walk(directory: Traversable, name: str, ancestors: tuple[str, ...]) -> Iterator[SourceFile]:
    real_path = os.path.realpath(str(directory))
    if real_path in ancestors:  # a symbolic link leads back
        return
    for child in directory.iterdir():
        child_name = f"{name}/{child.name}"
        if child.name.startswith(".") or child.name == "__pycache__":
            continue
        if child.is_dir():
            yield from _walk(child, child_name, (*ancestors, real_path))
        elif child.name.endswith(_SOURCE_SUFFIXES):
            yield _read(child, child_name)
        elif child.name.lower().endswith(_SOURCE_SUFFIXES):
            yield SourceFile(child_name, "", "")
        elif child.name.endswith(".pyc") and not (directory / child.name[:-1]).is_file():
            raise ImportError(f"{child_name} has no source file")
        elif child.name.endswith(tuple(EXTENSION_SUFFIXES)):
            source = directory / _source_name(child.name)
            if source.name.removesuffix(".py").isidentifier() and not source.is_file():
                yield _missing(child_name, str(source))


def _missing(name: str, source: str) -> SourceFile:
    return SourceFile(name, "", os.path.realpath(source), is_missing=True)


def _read(file: Traversable, name: str) -> SourceFile:
    content = file.read_bytes().removeprefix(codecs.BOM_UTF8)
    content = content.replace(b"\r\n", b"\n").replace(b"\r", b"\n")
    digest = hashlib.sha256(content).hexdigest()
    return SourceFile(unicodedata.normalize("NFC", name), digest, os.path.realpath(str(file)))
