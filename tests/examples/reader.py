"""Follows the sections of a page as a reader does."""

import re
import shutil

from tests.docs.manual import ROOT, Shell
from tests.ports import reserved_ports

PORT = r"(?:(?<=:)|(?<=--port ))[78]0\d\d\b"


def blocks(page, title=None, language="sh"):
    text = (ROOT / "docs/library" / f"{page}.md").read_text()
    if title:
        text = text.split(f"\n## {title}\n")[1].split("\n## ")[0]
    return re.findall(rf"^```{language}\n(.*?)^```", text, re.MULTILINE | re.DOTALL)


def copy_shop(directory):
    """Make ``directory`` the shop's directory, in which the pages about hosting run."""
    for name in "shop.py", "web.py":
        shutil.copy(ROOT / "examples/shop" / name, directory)


class Reader(Shell):
    """Follows sections, with free ports in place of the written ones."""

    def __init__(self, directory, program="bash"):
        super().__init__(directory, program)
        self.ports = {}
        self._replacements = {}
        self.run(f"export HOME={directory} PYTHONPATH={ROOT} no_proxy='*'")

    def follow(self, page, title=None):
        def free(port):
            if (original := f":{port[0]}") not in self.ports:
                self.ports[original] = f":{reserved_ports(1)[0]}"
            return self.ports[original][1:]

        return self.run(re.sub(PORT, free, "".join(blocks(page, title))))
