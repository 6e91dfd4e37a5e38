"""``python -m deploy.manuals PREFIX``."""

from __future__ import annotations

from pathlib import Path

import click

from deploy.manuals import completions
from deploy.manuals.commands import programs
from deploy.manuals.manpages import man_page, page_name


@click.command()
@click.argument("prefix", type=click.Path(file_okay=False, path_type=Path))
def main(prefix: Path) -> None:
    """Install man pages and shell completions below PREFIX, such as /usr/local or ~/.local."""
    files = {}
    for program in programs():
        files[f"bash-completion/completions/{program.name}"] = completions.bash(program)
        files[f"zsh/site-functions/_{program.name}"] = completions.zsh(program)
        files[f"fish/vendor_completions.d/{program.name}.fish"] = completions.fish(program)
        for command in program.walk():
            files[f"man/man1/{page_name(command.path)}.1"] = man_page(command)
    for name, text in files.items():
        path = prefix / "share" / name
        try:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text, encoding="utf-8")
        except OSError as error:
            raise click.ClickException(f"cannot write {path}: {error.strerror}") from None
    click.echo(f"Wrote {len(files)} files to {prefix / 'share'}")


if __name__ == "__main__":
    main()
