"""Arguments and flag values, which the help does not provide. They refer to ``states.py``.

A command or a flag with a value that is missing here fails the generator. ``{rN}`` is the revision
of the Nth write of the initial state.
"""

from tests.differential.commands.tools import UTL, V2, V3

PRINT_EVENT = "sh -c 'env | grep ^ETCD_WATCH_ | sort; exit 1'"
ARGUMENTS = {
    V3: {
        "alarm disarm": [""],
        "alarm list": [""],
        "auth disable": ["--user=root:secret"],
        "auth enable": [""],
        "auth status": [""],
        "compaction": ["{r2}", "99999999", "x", "9" * 20],
        "completion": ["bash", "powershell"],
        "defrag": [""],
        "del": ["/a", "/none", "/a /b --range", "'' --prefix", "''"],
        "downgrade cancel": [""],
        "downgrade enable": ["3.6"],
        "downgrade validate": ["3.6", "3.1"],
        "elect": ["/election me", "/a"],
        "endpoint hashkv": [""],
        "endpoint health": [""],
        "endpoint status": [""],
        "get": ["/ --prefix", "/a", "/a /c", "/none", "'' --from-key", "''", "-- -w=json"],
        "lease grant": ["900", "x", "9" * 12],
        "lease keep-alive": ["abc --once", "def --once", "def"],
        "lease list": [""],
        "lease revoke": ["abc", "def", "xyz"],
        "lease timetolive": ["abc", "def"],
        "lock": ["/lock echo held", "/lock -- sh -c 'exit 7'"],
        "member add": ["new --learner --peer-urls={peer}2"],
        "member list": [""],
        "member promote": ["{learner}", "1"],
        "member remove": ["{learner}", "1", "xyz"],
        "member update": ["{learner} --peer-urls={peer}2"],
        "move-leader": ["{member}", "1"],
        "options": [""],
        "put": ["/b new", "/b", "/new ''", "-- /new -1", "/new -", "'' x", "/new 'ä <\"\\>'"],
        "role add": ["new", "reader"],
        "role delete": ["reader", "none"],
        "role get": ["reader", "root", "none"],
        "role grant-permission": ["reader write /x", "reader read /x /y", "reader read ''"],
        "role list": [""],
        "role revoke-permission": ["reader /a", "reader /a /b"],
        "snapshot save": ["saved.db", "missing/saved.db", "-"],
        "txn": [""],
        "user add": ["new:secret", "new --interactive=false", "ann:x"],
        "user delete": ["ann", "none"],
        "user get": ["ann", "none"],
        "user grant-role": ["ann root", "ann none"],
        "user list": [""],
        "user passwd": ["ann --interactive=false"],
        "user revoke-role": ["ann reader", "ann root"],
        "version": [""],
        "watch": [f"/a --rev={{r1}} -- {PRINT_EVENT}", f"/a/ /c --rev={{r1}} -- {PRINT_EVENT}"],
    },
    UTL: {
        "completion": ["bash"],
        "snapshot restore": ["{snapshot}", "none.db"],
        "snapshot status": ["{snapshot}", "none.db"],
        "version": [""],
    },
    V2: {
        # Debian's etcdctl runs no program for `--after-index=N KEY -- PROGRAM`.
        "exec-watch": ["--help"],
        "get": ["/f", "/d", "/none", "d//a/", "/f/x"],
        "ls": ["/d", "/f", "/none", "/empty"],
        "mk": ["/new v", "/f v", "/d v", "/f/x v"],
        "mkdir": ["/new", "/d", "/f"],
        "rm": ["/f", "/d", "/empty", "/none", "/"],
        "rmdir": ["/empty", "/d", "/f", "/none"],
        "set": ["/f v", "/new v", "/d v", "/f ''", "-- /f -1"],
        "setdir": ["/new", "/d", "/f", "/empty"],
        "update": ["/f v", "/none v", "/d v"],
        "updatedir": ["/d", "/f", "/none"],
        "watch": ["--after-index={r3} /f"],
    },
}
"""Each flag is combined with the first two samples of its command."""

MISSING = {
    V3: ("check", "make-mirror"),
    UTL: ("defrag", "hashkv", "migrate"),
    V2: ("backup", "cluster-health", "member", "user", "role", "auth"),
}
"""Commands that kvctl does not have. Only their ``--help`` is run."""

USES_GLOBAL_FLAGS = {V3: "lease timetolive", UTL: "snapshot status", V2: "set"}

VALUES = {
    name: values
    for names, values in {
        "--after-index": ["{r3}"],
        "--auth-jwt-token": ["{token}", "wrong"],
        "--bump-revision --initial-memory-map-size": ["1000000"],
        "--cacert --ca-file": ["{ca}", "none.pem"],
        "--cert --cert-file": ["{cert}", ""],
        "--key --key-file": ["{key}"],
        "--command-timeout --dial-timeout --timeout --total-timeout": ["1m30s", "5"],
        "--consistency": ["s", "l", "x"],
        "--data-dir": ["data.etcd"],
        # The namespace has no DNS; tests/kvstore/cli/kvctl/test_flags.py tests discovery.
        "--discovery-srv --discovery-srv-name": [""],
        "--endpoints --endpoint --peers": ["{url}", "{url}/", "{url},{url}"],
        "--initial-advertise-peer-urls": ["http://localhost:2380", "http://127.0.0.1:2"],
        "--initial-cluster": ["default=http://localhost:2380,b=http://127.0.0.1:2", "b=x"],
        "--initial-cluster-token --name": ["other"],
        "--keepalive-time --keepalive-timeout": ["30s"],
        "--lease": ["abc", "def", "0", "xyz"],
        "--limit": ["2", "0", "-1", "0x2", "9" * 20, "x"],
        "--max-create-rev --max-mod-rev --min-create-rev --min-mod-rev --rev": ["{r2}"],
        "--max-recv-bytes --max-request-bytes": ["4000000", "1"],
        "--new-user-password": ["other", "--hex=false"],
        "--order": ["DESCEND", "ascend", "x"],
        "--output": ["simple", "extended", "json"],
        "--password": ["secret", "wrong"],
        "--peer-urls": ["{peer}3", "{peer}3,{peer}4", "x"],
        "--sort-by": ["MODIFY", "create", "KEY", "VALUE", "VERSION", "x"],
        "--swap-with-index --with-index": ["{r4}", "1"],
        "--swap-with-value --with-value": ["last", "-w=x", ""],
        "--ttl": ["900", "0", "-1"],
        "--user --username": ["root:secret", "root:wrong"],
        "--wal-dir": ["directory"],
        "--write-out": ["json", "protobuf", "x"],
    }.items()
    for name in names.split()
}
"""The first value is written in every form, and the others in one form."""

TOGETHER = [
    {"--cacert": "{ca}", "--cert": "{cert}", "--key": "{key}"},
    {"--ca-file": "{ca}", "--cert-file": "{cert}", "--key-file": "{key}"},
    {"--user": "root:secret"},
    {"--password": "secret", "--user": "root"},
]
"""A flag is accompanied by the other flags of the first group that has it."""

EXPECTS_TIMEOUT = " --command-timeout=1s --dial-timeout=1s"
MANUALS = {
    V3: [
        "--endpoints={address} get /a",
        "--endpoints={address} --endpoints={url} endpoint health",
        "--endpoints {address} endpoint health --endpoints {url}",
        "--user=root:secret --password=other get /a",
        "--cert={cert} --key={key} --insecure-skip-tls-verify get /a",
        "--endpoints={tls_address} --cacert={ca} --cert={cert} --key={key} put /a b",
        "--endpoints={address} --cacert={ca} put /a b" + EXPECTS_TIMEOUT,
        "--endpoints={address} --insecure-transport=false put /a b" + EXPECTS_TIMEOUT,
        "--endpoints={address} --insecure-skip-tls-verify get /a" + EXPECTS_TIMEOUT,
        "--dial-timeout=0 put /a b",
        "del /a -prefix",
        "lock /lock echo -ttl 5",
        "get / --prefix --count-only -w fields",
    ],
    UTL: ["--data-dir directory snapshot restore {snapshot}"],
    V2: [
        "--no-sync -C {url} ls / --recursive --sort",
        "--endpoints={url} --peers=http://127.0.0.1:1 set /f v",
        "rm /d -r --with-value=x",
        "rm /f --dir --with-index=1",
    ],
}
"""Forms from manuals and scripts that the generator does not produce."""

INPUT = {"txn": 'mod("/a") > "0"\n\nput /a 5 --prev-kv=true\nget /b\ndel /a/x --prefix=false\n\n\n'}
DEFAULT_INPUT = "typed\n"
