"""All texts that a translation needs: those in `say`, and the tables of texts.

`python -m tests.ballot.messages da` prints an empty file for a language.
"""

from __future__ import annotations

import ast
import io
import re
import sys
from functools import cache
from pathlib import Path

from ballot.election import candidates
from ballot.i18n.catalog import NAME
from ballot.i18n.language import own_name
from ballot.office.mail import mail_texts
from ballot.report import bars, conditions, history, notes, reason, sentences, shares, stages
from ballot.report.names import ANSWERS
from ballot.web import app
from ballot.web.base.responses import NOT_CONNECTED
from ballot.web.public import election_pages
from ballot.web.results import other_sites
from ballot.web.voting import voter_texts

ROOT = Path(app.__file__).parents[1]
_IN_TEMPLATES = re.compile(r'say\("((?:[^"\\]|\\.)*)"')
_COUNTS_IN_TEMPLATES = re.compile(
    r'say_count\([^"]*"((?:[^"\\]|\\.)*)",\s*"((?:[^"\\]|\\.)*)"', re.DOTALL
)


def _constants(module):
    """The texts in the constants of a module, also in its tables."""
    for name, value in vars(module).items():
        if name.isupper() and not name.startswith("_"):
            values = value.values() if isinstance(value, dict) else [value]
            yield from (each for each in values if isinstance(each, str))


def _strings(node):
    """The texts that an expression can be: `a if b else c` and `a or b` have two."""
    if isinstance(node, ast.Constant) and isinstance(node.value, str):
        yield node.value
    elif isinstance(node, ast.IfExp):
        yield from (*_strings(node.body), *_strings(node.orelse))
    elif isinstance(node, ast.BoolOp):
        yield from (text for each in node.values for text in _strings(each))


def _literals(path):
    """The texts of `say`, also those of a variable, and those of `say_count` with their plurals."""
    tree = ast.parse(path.read_text())
    for node in ast.walk(tree):
        if (
            isinstance(node, ast.Call)
            and isinstance(node.func, ast.Name)
            and node.func.id == "later"
        ):
            yield from _strings(node.args[0])
    kinds = (ast.FunctionDef, ast.AsyncFunctionDef, ast.Lambda)
    for function in [node for node in ast.walk(tree) if isinstance(node, kinds)]:
        assigned = {}
        for node in ast.walk(function):
            if isinstance(node, ast.Assign) and isinstance(node.targets[0], ast.Name):
                assigned.setdefault(node.targets[0].id, []).extend(_strings(node.value))
        for node in ast.walk(function):
            if not (isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.args):
                continue
            if node.func.id == "say":
                said = node.args[0]
                yield from (
                    assigned.get(said.id, ()) if isinstance(said, ast.Name) else _strings(said)
                )
            elif node.func.id == "say_count":
                plural = tuple(text for each in node.args[1:] for text in _strings(each))
                if plural:
                    yield plural


def _needs_translation(text):
    """Whether a text has more than placeholders."""
    return not isinstance(text, str) or bool(re.sub(r"\{[^{}]*\}", "", text).strip())


def _results():
    """The tables of texts about results."""
    yield from sentences.STATUS_WORDS.values()
    for table in (sentences.OUTCOMES, sentences.TIE_RULES, sentences.METHODS, sentences.RULES):
        yield from table.values()
    yield from (
        *sentences.DETAILS.values(),
        *reason.DECIDED_BY.values(),
        *notes.NOTES,
        '{text} is not a share such as "2/3" or "25%"',
        "the closing time {time} is in the past",
    )
    yield from (*bars.NOTES.values(), bars.MOST, shares.ONLY_OFFICERS, *_constants(other_sites))
    yield from history._OPENED.values()
    yield from (*history._MAILS.values(), *history._DECLINED.values(), "a mail")
    yield from (history._OTHER_REQUEST, history._OTHER_CHANGE)


@cache
def messages():
    """Returns each text once, in the order of the code. One with a plural is a pair."""
    found = [*_constants(voter_texts)]
    for stage in stages.STAGES.values():
        found += [stage.ballot, stage.untimed, stage.present, stage.missing, stage.link]
        found += [stage.status, stage.public, stage.group]
    found += [conditions.TIE_DECIDED, conditions.BY_LOT, conditions.BY_OFFICERS]
    found += [*conditions.MAJORITIES.values(), *conditions.TIES.values()]
    found += [*conditions.TIES_IN_ROUNDS.values(), candidates.NEW_NAME, candidates.GONE, *ANSWERS]
    found += [*app.TITLES.values(), "This did not work", NOT_CONNECTED]
    found += [election_pages.NO_HISTORY]
    for template in mail_texts.TEMPLATES.values():
        found += [template.subject, *template.text.split("\n")]
    found += [*mail_texts.ALWAYS.values(), mail_texts.NO_NAME, mail_texts.NO_CONTACT]
    found += _results()
    for path in sorted(ROOT.rglob("*.py")):
        found += _literals(path)
    for path in sorted(ROOT.rglob("*.html")):
        text = path.read_text()
        found += [*_IN_TEMPLATES.findall(text), *_COUNTS_IN_TEMPLATES.findall(text)]
    return [*dict.fromkeys(each for each in found if _needs_translation(each))]


def main(code):
    """Prints a gettext file without translations: first what members read, then officers."""
    from babel.messages import Catalog
    from babel.messages.pofile import write_po

    catalog = Catalog(locale=code, charset="utf-8", fuzzy=False, header_comment="#")
    for text in messages():
        catalog.add(text)
    written = io.BytesIO()
    write_po(written, catalog, width=0)
    name = f'"{NAME}: {own_name(catalog.locale)}\\n"\n"Language: '  # Babel has no such field
    sys.stdout.buffer.write(written.getvalue().replace(b'"Language: ', name.encode(), 1))


if __name__ == "__main__":
    main(sys.argv[1])
