"""`otp completion`: tab completion for shells.

The shell calls `otp completion SHELL -- WORD ..` at each TAB.
"""

from __future__ import annotations

import argparse
import itertools
import os
from collections.abc import Iterable, Iterator, Sequence

from otp.cli import main
from otp.cli.command import Command, Parser, ask, print_answer, print_lines
from otp.core.errors import OtpError
from otp.core.protocol.paths import is_below
from otp.core.requests import NodeInfo, ProcessInfo

NODE_SECONDS_MAX = 1.0
"""Timeout for the paths of a node: a TAB must not hang when the node is busy."""
FILE, DIR = "<file>", "<dir>"
"""Sent instead of words: the shell completes a file or a folder itself."""

BASH = r"""
_otp() {
    local cur=${COMP_WORDS[COMP_CWORD]}
    mapfile -t COMPREPLY < <(otp completion bash -- "${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null)
    case ${COMPREPLY[0]-} in
        "<file>") mapfile -t COMPREPLY < <(compgen -f -- "$cur") ;;
        "<dir>") mapfile -t COMPREPLY < <(compgen -d -- "$cur") ;;
        *) return ;;
    esac
    compopt -o filenames 2>/dev/null
}
complete -F _otp otp
"""
ZSH = r"""
#compdef otp
_otp() {
    local -a found
    found=("${(@f)$(otp completion zsh -- "${(@)words[2,CURRENT]}" 2>/dev/null)}")
    case $found[1] in
        "<file>") _files ;;
        "<dir>") _files -/ ;;
        ?*) _describe otp found ;;
    esac
}
if [[ $funcstack[1] == _otp ]]; then _otp "$@"; else compdef _otp otp; fi
"""
FISH = r"""
function __otp_complete
    set -l words (commandline -opc)
    set -l found (otp completion fish -- $words[2..] (commandline -ct) 2>/dev/null)
    switch "$found[1]"
        case '<file>'
            __fish_complete_path (commandline -ct)
        case '<dir>'
            __fish_complete_directories (commandline -ct)
        case '*'
            printf '%s\n' $found
    end
end
complete -c otp -f -a '(__otp_complete)'
"""
SCRIPTS = {"bash": BASH, "zsh": ZSH, "fish": FISH}


def candidates(words: Sequence[str]) -> Iterator[tuple[str, str]]:
    """Completions, with descriptions, for the last of these words; they follow `otp`."""
    *before, current = words
    option, equals, _ = current.partition("=")
    if equals and option.startswith("--"):
        for word, about in candidates([*before, option, ""]):
            yield (word if word in (FILE, DIR) else f"{option}={word}"), about
        return
    name = next((word for word in before if not word.startswith("-")), None)
    if name is None:
        yield from ((command, about) for command, (_, about) in main.COMMANDS.items())
        yield from (("--help", "show help"), ("--version", "show the version"))
    elif name in main.COMMANDS:
        parser = Parser(prog=name)
        for add in main.load(name).arguments:
            add(parser)
        parser.add_argument("--json", action="store_true", help="print JSON")
        argument = _argument(parser._actions, before[before.index(name) + 1 :])
        if argument is not None and (argument.option_strings or not current.startswith("-")):
            yield from _values(name, argument, before)
        elif current.startswith("-"):
            for action in parser._actions:
                yield from ((flag, action.help or "") for flag in action.option_strings)


def _argument(actions: Iterable[argparse.Action], words: Iterable[str]) -> argparse.Action | None:
    """The option or positional argument that the next word is a value of."""
    options = {flag: action for action in actions for flag in action.option_strings}
    positional = [action for action in actions if not action.option_strings]
    option = None
    for word in words:
        if option is not None:
            option = None
        elif word == "--" and positional and positional[0].nargs == argparse.PARSER:
            break  # the rest is the command of `otp exec`
        elif word.startswith("-"):
            option = options.get(word)
            option = None if option is None or option.nargs == 0 else option
        elif positional and positional[0].nargs not in ("*", "+", argparse.PARSER):
            del positional[0]
    return option or (positional[0] if positional else None)


def _values(
    name: str, argument: argparse.Action, before: Sequence[str]
) -> Iterator[tuple[str, str]]:
    if argument.choices:
        yield from ((str(choice), "") for choice in argument.choices)
    elif argument.metavar in ("FILE", "DIR") or argument.nargs == argparse.PARSER:
        yield (DIR if argument.metavar == "DIR" else FILE), ""
    elif argument.metavar == "PATH":
        found = [] if name in ("run", "bench") else _paths(before)
        if name in ("run", "bench", "exec") and not found:
            found = _paths_in_file()
        yield from ((path, "") for path in found)
    elif argument.dest == "name" and name != "run":
        from otp.client.nodes.run_dir import running

        yield from ((node.name, "") for node in running())


def _paths(before: Sequence[str]) -> list[str]:
    """Paths below the root of the node that the command line chooses."""
    chosen = dict(itertools.pairwise(before))
    node = argparse.Namespace(name=chosen.get("--name"), run_dir=chosen.get("--run-dir"))
    try:
        rows: list[ProcessInfo] = ask(node, NodeInfo(), timeout=NODE_SECONDS_MAX)
    except OtpError:
        return []
    root = [row.path for row in rows if "/" not in row.path][-1]
    return [row.path.removeprefix(f"{root}/") for row in rows if is_below(row.path, root)]


def _paths_in_file() -> list[str]:
    """Paths below the root in the file of this project. A TAB imports none of its modules."""
    from otp.cli.run import AnyVariable
    from otp.client.projects import project
    from otp.spec.loader import load
    from otp.spec.tree import paths

    try:
        if not (file := project.find()) or project.distrust(file):
            return []
        tree = load(file, environ=AnyVariable(os.environ), imports=False)
    except OtpError, OSError:
        return []
    return [path for path, _ in paths(tree)]


def _line(shell: str, word: str, about: str) -> str:
    """One completion in the form that the shell's own functions read."""
    if shell == "bash" or not about:
        return word.replace(":", r"\:") if shell == "zsh" else word
    return f"{word}\t{about}" if shell == "fish" else f"{word}:{about}"


def _completion(arguments: argparse.Namespace) -> None:
    shell, words = arguments.shell, arguments.words
    script = SCRIPTS[shell].strip()
    if words:
        completions = dict(candidates(words))
        # Other shells filter the completions themselves.
        if shell == "bash" and not completions.keys() & {FILE, DIR}:
            completions = {word: "" for word in completions if word.startswith(words[-1])}
        print_lines(*(_line(shell, word, about) for word, about in completions.items()))
    else:
        print_answer(arguments, {"shell": shell, "script": script}, script)


def _arguments(parser: argparse.ArgumentParser) -> None:
    text = f"the shell to print the script for: {', '.join(SCRIPTS)}"
    parser.add_argument("shell", metavar="SHELL", choices=tuple(SCRIPTS), help=text)
    text = "a command line to complete (used by the script itself)"
    parser.add_argument("words", metavar="WORD", nargs="*", help=text)


COMPLETION = Command(
    arguments=(_arguments,),
    run=_completion,
    json="print one JSON object: shell, script",
    examples="""\
examples:
  otp completion fish > ~/.config/fish/completions/otp.fish
  eval "$(otp completion bash)"                                   in ~/.bashrc
  eval "$(otp completion zsh)"                                    in ~/.zshrc, after compinit""",
)
