"""The command line. Each command parses its arguments, calls the bench, and prints the result.

`GROUPS` in `main` is the table of all commands, and names the module of each. The command `power-loss` is listed with
the module `faults`, so it is the click command `power_loss_command` in `faults.py`.

To add a command:

1. Write the function `NAME_command` in the module of related commands, or in a new one. Declare it with
   `options.cluster_command` if it acts on a running cluster, or else with `click.command` and an example as its
   epilog. Its docstring is its `--help`. Raise UserError for a user's mistake.
2. Add its row to `GROUPS`.
3. Run `python -m tools.references`, which adds it to docs/reference/commands.md. A test checks that, and that the
   help explains each option.

A command on a running cluster runs in a separate process. It calls `bench.control.client.send_command`,
which a method of `bench.control.commands.Commands` serves; add a new one to `bench.control.command_table`.

Commands hold no policy, and do not import each other. They share `common`, and print with `bench.report.console`.
"""
