"""The Python examples in the README and the docs of each release run with today's code.

They come from the history of git, so no later edit changes them. As in `tests/docs/test_docs.py`,
`<!-- not run: reason -->` leaves a block out, and warnings are errors. An upgrade step in the
changelog ends an example with `<!-- breaks COMMIT:PAGE:LINE -->`.
"""

import ast
import io
import tarfile
from collections.abc import Iterator

import pytest

from tests.compat.releases import releases
from tests.compat.sandbox import sandbox
from tests.compat.upgrade_steps import broken_examples
from tests.docs.pages import Block, blocks, run
from tests.otp.programs import ONLY_OUR_PLUGIN
from tests.support.earlier import git


def examples_of(commit: str) -> Iterator[Block]:
    with tarfile.open(fileobj=io.BytesIO(git(commit, "archive", commit, "*.md"))) as pages:
        for page in pages:
            if page.isfile() and page.name.startswith(("README.md", "docs/")):
                for block in blocks(pages.extractfile(page).read().decode(), page.name):
                    if block.language == "python" and block.reason is None:
                        yield block


def examples() -> Iterator[object]:
    """Of examples that differ only in comments and layout, yields the oldest."""
    seen, broken = set(), broken_examples()
    for commit in releases():
        try:
            found = [*examples_of(commit)]
        except pytest.skip.Exception as missing:
            yield pytest.param(None, id=commit, marks=pytest.mark.skip(reason=missing.msg))
            continue
        assert found, f"found no examples in {commit}"
        for example in found:
            if (syntax := ast.dump(ast.parse(example.code))) not in seen:
                seen.add(syntax)
                if (name := f"{commit}:{example}") not in broken:
                    yield pytest.param(example, id=name)


@pytest.mark.parametrize("example", [*examples()])
def test_an_example_still_runs(example):
    arguments = ["example.py"]
    if "def test_" in example.code:
        arguments = ["-m", "pytest", "-q", "--tb=short", *ONLY_OUR_PLUGIN, "test_example.py"]
    with sandbox() as folder:
        project = folder / "project"
        project.mkdir()
        # With the empty lines, a traceback names the line of the page.
        code = "\n" * (example.line - 1) + example.code
        (project / arguments[-1]).write_text(code, encoding="utf-8")
        run(arguments, project)
