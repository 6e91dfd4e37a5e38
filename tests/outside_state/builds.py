"""Installs modules in the ways that programs are shipped."""

import py_compile
import re
import subprocess
import sys
import sysconfig
import tempfile
from pathlib import Path

from tests.interop import require_program
from tests.outside_state.programs import COMPILED
from tests.upgrade.releases import ROOT


def install(root, installation, sources):
    """Write the modules of one distribution, given by name. Return the directory for ``sys.path``.

    For a compiled installation, call ``compile_all`` afterwards.
    """
    has_record = installation in ("site-packages", *COMPILED)
    directory = root / installation / ("site-packages" if has_record else "source")
    directory.mkdir(parents=True, exist_ok=True)
    for name, text in sources.items():
        (path := directory / f"{name}.py").write_text(text)
        if installation == "pyc" or (installation == "mixed" and name.startswith("machines")):
            py_compile.compile(path, path.with_suffix(".pyc"), doraise=True)
            path.unlink()
    if has_record:
        (info := directory / f"{min(sources)}-1.dist-info").mkdir()
        (info / "RECORD").write_text("".join(f"{name}.py,,\n" for name in sources))
    return directory


def compile_all(*directories):
    """Replace all sources in some directories with extension modules, as the product guide does."""
    compiler = require_program("gcc")
    sources = [source for each in directories for source in sorted(each.glob("*.py"))]
    options = "-3", "--directive", "annotation_typing=False"
    subprocess.run([sys.executable, "-m", "cython", *options, *sources], cwd=_cython(), check=True)
    for source in sources:
        target = source.with_suffix(sysconfig.get_config_var("EXT_SUFFIX"))
        flags = "-O0", "-w", "-shared", "-fPIC", f"-I{sysconfig.get_path('include')}"
        subprocess.run([compiler, *flags, source.with_suffix(".c"), "-o", target], check=True)
        source.with_suffix(".c").unlink()
        source.unlink()


def _cython():
    """Return a directory with the pinned release of Cython, which stays for the next run."""
    (pin,) = re.findall(r"Cython==\S+", (ROOT / "tests/examples/build_tools.txt").read_text())
    kept = ROOT / ".setup" / f"{pin.replace('==', '-')}-{sys.implementation.cache_tag}"
    if not kept.exists():
        kept.parent.mkdir(exist_ok=True)
        part = Path(tempfile.mkdtemp(dir=kept.parent))
        pip = sys.executable, "-m", "pip", "install", "--quiet", "--no-compile"
        subprocess.run([*pip, "--target", part, pin], check=True)
        try:
            part.rename(kept)
        except OSError:  # another test process was faster
            if not kept.exists():
                raise
    return kept
