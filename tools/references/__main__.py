"""The command that writes the generated pages."""

import click

from tools.references import FOLDER, PAGES, generate


@click.command(epilog="Example: python -m tools.references")
def main() -> None:
    """Generate the pages in docs/reference that come from the code, and name those that have changed."""
    for name in PAGES:
        file = FOLDER / name
        text = generate(name)
        if not file.exists() or file.read_text() != text:
            file.write_text(text)
            click.echo(f"wrote docs/reference/{name}")


main()
