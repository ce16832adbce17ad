"""How `--help` lists subcommands, and what an unknown one says."""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence

import click


class CommandGroup(click.Group):
    """Lists its commands in sections, and wraps their summaries where Click would cut them short."""

    group_class = type  # Its subgroups do the same.

    def sections(self, ctx: click.Context) -> Mapping[str, Sequence[str]]:
        return {"Commands": self.list_commands(ctx)}

    def summary(self, ctx: click.Context, name: str) -> str:
        """Empty for a hidden command."""
        command = self.get_command(ctx, name)
        return command.get_short_help_str(limit=sys.maxsize) if command and not command.hidden else ""

    def hint(self, ctx: click.Context, name: str) -> str:
        """What to use instead of an unknown command."""
        from difflib import get_close_matches

        names = self.list_commands(ctx)
        if close := get_close_matches(name, names, n=1, cutoff=0.7):
            return f"Did you mean `{ctx.command_path} {close[0]}`?"
        return f"The commands are: {', '.join(names)}."

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if args[0] not in self.list_commands(ctx) and not args[0].startswith("-") and not ctx.resilient_parsing:
            ctx.fail(f"No such command {args[0]!r}. {self.hint(ctx, args[0])}")
        return super().resolve_command(ctx, args)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        width = max(map(len, self.list_commands(ctx)))
        for title, names in self.sections(ctx).items():
            with formatter.section(title):
                formatter.write_dl([(name.ljust(width), text) for name in names if (text := self.summary(ctx, name))])
