"""`wingbeat`: start, look at, stop and mend the server of this computer. Importing this costs nothing."""


def main() -> None:
    """The entry point of the command."""
    import gc
    import sys

    # Imports allocate many objects and leave almost no garbage. A server sets its own thresholds once it has started.
    gc.set_threshold(200_000)

    from wingbeat.cli.errors import CliError
    from wingbeat.cli.root import cli

    try:
        cli(prog_name="wingbeat")
    except CliError as error:
        error.show()
        sys.exit(error.exit_code)


__all__ = ["main"]
