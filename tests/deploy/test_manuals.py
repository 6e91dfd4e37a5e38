"""Generated man pages in mandoc, and completions in interactive shells."""

from __future__ import annotations

import configparser
import os
import pty
import re
import subprocess
from pathlib import Path
from select import select

import pytest
from click.testing import CliRunner

from deploy.manuals.__main__ import main
from deploy.manuals.commands import SERVER_CHOICES, programs
from kvstore.flags.definitions import USED
from kvstore.server.config import load_config
from tests.interop import require_program

COMPLETIONS = {
    "kvctl lea": "kvctl lease",
    "kvctl --endpoints x lease gr": "kvctl --endpoints x lease grant",
    "kvctl get key --keys-o": "kvctl get key --keys-only",
    "kvctl member list --endpoi": "kvctl member list --endpoints",
    "kvctl snapshot restore back": "kvctl snapshot restore backup.db",
    "kvstore --quota-b": "kvstore --quota-backend-bytes",
    "kvstore --ui re": "kvstore --ui read-only",
    "kvstore --ui=re": "kvstore --ui=read-only",
    "kvstore --config-file back": "kvstore --config-file backup.db",
    "raftyard serve --engine na": "raftyard serve --engine native",
    "chaos shr": "chaos shrink",
}
NAMES = sorted({line.split()[0] for line in COMPLETIONS})


@pytest.fixture(scope="module")
def share(tmp_path_factory):
    prefix = tmp_path_factory.mktemp("prefix")
    assert CliRunner().invoke(main, [str(prefix)], catch_exceptions=False).exit_code == 0
    (prefix / "backup.db").touch()
    return prefix / "share"


def test_every_installed_program_is_described():
    setup = configparser.ConfigParser()
    setup.read(Path(__file__).parents[2] / "setup.cfg")
    installed = re.findall(r"(\S+) =", setup["options.entry_points"]["console_scripts"])
    assert sorted(program.name for program in programs()) == sorted(installed)


def test_server_accepts_the_completed_values():
    for name, values in SERVER_CHOICES.items():
        for value in values:
            assert load_config([f"--{name}={value}"], offline=True)


@pytest.mark.slow
def test_man_pages_are_valid_and_complete(share):
    mandoc, pages = require_program("mandoc"), share / "man/man1"
    subprocess.run([mandoc, "-Tlint", "-Wwarning", *pages.iterdir()], check=True)

    def read(name):
        text = subprocess.check_output([mandoc, "-Tascii", pages / f"{name}.1"], text=True)
        return re.sub(".\b", "", text)

    assert {f"--{flag.name}" for flag in USED if flag.help} <= set(read("kvstore").split())
    assert "kvctl-lease-grant(1)" in read("kvctl-lease")
    assert "--keys-only" in read("kvctl-get")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("shell", "option", "setup"),
    [
        ("bash", "--norc", "for f in share/bash-completion/completions/*; do . $f; done"),
        ("zsh", "-f", "fpath+=$PWD/share/zsh/site-functions; autoload compinit; compinit -uD"),
    ],
)
def test_tab_completes(share, shell, option, setup):
    command = [require_program(shell), option, "-i"]
    terminal, other_end = pty.openpty()
    streams = dict.fromkeys(("stdin", "stdout", "stderr"), other_end)
    environment = {"PATH": os.defpath, "TERM": "xterm", "HOME": str(share.parent)}

    def enter(line):
        """Return the output up to the next prompt."""
        os.write(terminal, f"{line}\n".encode())
        output = ""
        while "ready>" not in output.partition("RAN")[2]:
            assert select([terminal], [], [], 60)[0], output
            output += os.read(terminal, 4096).decode()
        return output

    with subprocess.Popen(
        ["setsid", "--ctty", *command], cwd=share.parent, env=environment, **streams
    ) as process:
        try:
            # The programs are replaced by functions that print their arguments.
            echoes = "".join(f'{name}() {{ echo R""AN {name} "$*."; }}; ' for name in NAMES)
            enter(f"{setup}; {echoes} PS1=ready'>'; kvctl")
            for typed, completed in COMPLETIONS.items():
                assert f"RAN {completed}." in enter(f"{typed}\t")
        finally:
            process.kill()
            os.close(terminal)
            os.close(other_end)


@pytest.mark.slow
def test_fish_completes(share):
    script = """
        for file in share/fish/vendor_completions.d/*; source $file; end
        for line in $argv; complete -C $line | head -n 1 | cut -f 1; end
    """
    output = subprocess.check_output(
        [require_program("fish"), "--no-config", "-c", script, *COMPLETIONS],
        cwd=share.parent,
        env={"PATH": os.defpath, "HOME": str(share.parent)},
        stderr=subprocess.STDOUT,
        text=True,
    )
    assert output.splitlines() == [line.split()[-1] for line in COMPLETIONS.values()]
