"""Runs a line with etcd's tool and with kvctl, from the same initial state.

The v3 commands of both programs use one kvstore. The v2 commands of etcdctl use etcd 3.4, because
kvctl and kvstore share the code of the v2 rules. No server has a default port, so a program that
ignores an endpoint fails.
"""

import contextlib
import json
import os
import re
import select
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.certificates import Authority
from tests.differential.commands import samples
from tests.differential.commands.outcomes import Outcome, normalized
from tests.differential.commands.states import V2State, V3State
from tests.differential.commands.tools import UTL, V2, V3, program_of, variables_of
from tests.kvstore.cli.kvctl.running import kvctl
from tests.kvstore.processes import Processes, https
from tests.kvstore.processes import program_of as server_of

KVCTL = str(Path(sys.executable).with_name("kvctl"))
TIMEOUT_S = 60
PATIENCE = "20s"
ENDLESS = re.compile(r"\belec|--once=false|etcdctl2.* -?-f(?!.*=false)")
"""These lines get SIGINT once they have printed a result."""
NEEDS_PROCESS = re.compile(r"\b(elec|watc|loc|keep-aliv)\w? |(?i:debug)")
"""kvctl is forked for signals, child processes and gRPC's log. Other lines only call it."""
RESULT = re.compile(rb'(me|2|last|[})]|"Count" : 1|\\x65)\n\Z')


@contextlib.contextmanager
def running(directory):
    """Start the servers, and yield a ``Runner``."""
    authority = Authority(directory)
    cert, key = authority.sign("server")
    kvstore, etcd = Processes(directory)("kvstore", "etcd")
    with contextlib.ExitStack() as stack:
        stack.callback(kvstore.kill)
        stack.callback(etcd.kill)
        kvstore.start(
            f"--listen-client-urls={kvstore.client},{https(kvstore.spare)}",
            *(f"--cert-file={cert}", f"--key-file={key}", f"--trusted-ca-file={authority.file}"),
            *("--enable-v2", "--bcrypt-cost=4", "--max-learners=2"),
        )
        etcd.command = server_of("etcd").command
        etcd.start("--enable-v2", f"--initial-cluster=etcd={etcd.peer}")
        kvstore.wait_healthy()
        etcd.wait_healthy()
        files = {"ca": authority.file, "cert": cert, "key": key, "snapshot": directory / "first.db"}
        V3State(kvstore.endpoint).reset("")
        save = [program_of(V3), "--endpoints", kvstore.client, "snapshot", "save", "first.db"]
        subprocess.run(save, cwd=directory, capture_output=True, timeout=TIMEOUT_S, check=True)
        yield Runner(kvstore, etcd, files)


class Runner:
    def __init__(self, kvstore, etcd, files):
        self._kvstore, self._etcd, self._files = kvstore, etcd, files
        self._v3 = V3State(kvstore.endpoint)
        self._v2 = {each: V2State(each.endpoint) for each in (kvstore, etcd)}

    def outcomes(self, line):
        """Return the outcomes of etcd's tool and of kvctl."""
        theirs = line._replace(words=line.equivalent or line.words)
        outcomes = self._run(theirs, is_kvctl=False), self._run(line, is_kvctl=True)
        if line.command == "endpoint status":
            # The server commits earlier writes in the background, which changes its size.
            later = self._run(theirs, is_kvctl=False)
            if later.output != outcomes[0].output:
                return later, self._run(line, is_kvctl=True)
        return outcomes

    def _run(self, line, *, is_kvctl):
        has_tls = line.has("--cert", "--cert-file")
        has_auth = line.has("--user", "--username", "--auth-jwt-token")
        uses_etcd = line.tool == V2 and not (is_kvctl or has_tls or has_auth)
        server = self._etcd if uses_etcd else self._kvstore
        state = self._v2[server] if line.tool == V2 else self._v3
        group = line.command.partition(" ")[0]
        values = state.reset(group) | self._files
        values["url"] = https(server.spare) if has_tls else server.client
        values["address"] = server.endpoint
        values["tls_address"] = server.spare.removeprefix("http://")
        values["token"] = self._v3.enable_auth() if has_auth else ""
        program = [KVCTL] if is_kvctl else _their_program(line)
        words = [*program, *(word.format(**values) for word in line.words)]
        variables = {name: text.format(**values) for name, text in _variables(line).items()}
        with tempfile.TemporaryDirectory(dir=server.directory) as directory:
            needs_process = not is_kvctl or NEEDS_PROCESS.search(str(line))
            execute = _execute if needs_process else _call_kvctl
            status, output, errors = execute(line, words, variables, directory)
            files = sorted(os.listdir(directory))
        is_enabled = (has_auth or group == "auth") and self._v3.disable_auth()
        has_written = state.has_changed()
        left = json.dumps([files, is_enabled, state.collect(group)])
        return normalized(line, Outcome(status, output, left, errors, has_written), values)


def _their_program(line):
    words = [program_of(line.tool)]
    if line.tool == V2:
        words += [f"--timeout={PATIENCE}", f"--total-timeout={PATIENCE}"]
    return words


def _variables(line):
    """etcdctl rejects a variable whose flag is given, so those variables are left out."""
    variables = variables_of(line.tool)
    if line.tool != UTL and not line.has("--endpoints", "--endpoint", "--peers", "-C"):
        variables["ETCDCTL_ENDPOINTS"] = "{url}"
    for name in ("dial", "command"):
        if not line.has(f"--{name}-timeout"):
            variables[f"ETCDCTL_{name.upper()}_TIMEOUT"] = PATIENCE
    return variables | dict(line.variables)


def _call_kvctl(line, words, variables, directory):
    typed = samples.INPUT.get(line.command, samples.DEFAULT_INPUT)
    with contextlib.chdir(directory):
        done = kvctl(words[1:], variables, typed.encode())
    return done.status, done.stdout.decode(errors="backslashreplace"), done.stderr.decode()


def _execute(line, words, variables, directory):
    with tempfile.TemporaryFile("w+") as typed, tempfile.TemporaryFile("w+") as errors:
        typed.write(samples.INPUT.get(line.command, samples.DEFAULT_INPUT))
        typed.seek(0)
        with subprocess.Popen(
            words,
            env=os.environ | variables,
            cwd=directory,
            stdin=typed,
            stdout=subprocess.PIPE,
            stderr=errors,
            start_new_session=True,  # No password prompt may find the terminal.
        ) as process:
            try:
                output = _read(process, is_endless=bool(ENDLESS.search(str(line))))
                status = process.wait(TIMEOUT_S)
            finally:
                process.kill()
        errors.seek(0)
        shell_status = 128 - status if status < 0 else status
        printed = errors.read()
        assert "Traceback" not in printed, f"{line}: {printed}"
        return shell_status, output.decode(errors="backslashreplace"), printed


def _read(process, *, is_endless):
    output = b""
    while select.select([process.stdout], [], [], TIMEOUT_S)[0]:
        if not (data := os.read(process.stdout.fileno(), 2**16)):
            return output
        output += data
        if is_endless and RESULT.search(output):
            process.send_signal(signal.SIGINT)
            is_endless = False
    raise TimeoutError(f"{process.args} hangs after {output!r}")
