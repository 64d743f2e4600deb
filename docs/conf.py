"""Builds the documentation: `make docs`, then open docs/_build/html/index.html."""

from __future__ import annotations

import inspect
import re
from typing import Any

import msgspec
from docutils import nodes
from sphinx import addnodes
from sphinx.application import Sphinx
from sphinx.transforms import SphinxTransform

import otp

project = "otp and ballot"
copyright = "the authors of ballot-otp, Apache-2.0"
version = release = otp.__version__

extensions = ["myst_parser", "sphinx.ext.autodoc"]
exclude_patterns = ["_build"]
suppress_warnings = ["myst.header"]  # the changelog has its own levels

myst_heading_anchors = 4  # `page.md#heading` is a link, and a wrong one is an error
myst_enable_extensions = ["colon_fence"]

autodoc_member_order = "bysource"
autodoc_typehints = "signature"
autodoc_typehints_format = "short"
autodoc_preserve_defaults = True
python_use_unqualified_type_names = True
python_maximum_signature_line_length = 80
toc_object_entries_show_parents = "hide"

html_theme = "furo"
html_title = project
html_static_path = ["_static"]
html_css_files = ["style.css"]
html_js_files = ["docs.js"]
html_favicon = "_static/tree.svg"
html_show_sphinx = False
html_copy_source = False
html_theme_options = {"navigation_with_keys": True}

NAMES = "|".join(sorted(otp._PUBLIC))
NAME = rf"(?:{NAMES})(?:\.\w+)?"
PUBLIC = re.compile(rf"otp\.({NAME})(?:\(\))?|((?=[A-Z]){NAME})")


class LinkNames(SphinxTransform):
    """Turns `ChildSpec`, `otp.ChildSpec` or `Node.ref` in a text into a link to its reference."""

    default_priority = 600

    def apply(self, **kwargs: Any) -> None:
        for literal in list(self.document.findall(nodes.literal)):
            name = PUBLIC.fullmatch(literal.astext())
            within = (nodes.reference, nodes.title, addnodes.pending_xref)
            if name is None or isinstance(literal.parent, within):
                continue
            link = addnodes.pending_xref(
                "",
                refdomain="py",
                reftype="obj",
                reftarget=f"otp.{name[1] or name[2]}",
                refdoc=self.env.docname,
                refexplicit=True,
                refwarn=False,
            )
            literal.replace_self(link)
            link += literal


EXAMPLE = re.compile(r"(?:(?<=\n\n)|\A)((?: {4}.*\n|\n)+)")
SPECIAL = re.compile(r"(`[^`]+`)|([*|\\_])")


def docstring_to_rst(app: Sphinx, what: str, name: str, *rest: Any) -> None:
    """Our docstrings are plain text with `code` and indented examples; autodoc expects RST."""
    lines: list[str] = rest[-1]
    out = ""
    for number, part in enumerate(EXAMPLE.split("\n".join(lines) + "\n")):
        if number % 2 and part.strip():
            out += f"\n.. code-block:: python\n\n{part}\n"
        else:
            text = re.sub(r"::$", ":", part, flags=re.MULTILINE)
            out += SPECIAL.sub(lambda found: f"`{found[1]}`" if found[1] else f"\\{found[2]}", text)
    lines[:] = [*out.splitlines(), ""]


class Written:
    """An annotation or a default that reads as in the source."""

    def __init__(self, text: str) -> None:
        self.text = text

    def __repr__(self) -> str:
        return self.text


NOT_CONSTRUCTED = (otp.StartedNode, otp.aio.AsyncNode, otp.aio.AsyncNames, otp.aio.AsyncGroups)
NOT_CONSTRUCTED += (otp.From, otp.Forwarded, otp.Lane, otp.Task)


def signature(app: Sphinx, what: str, name: str, kind: Any, *rest: Any) -> Any:
    """The fields of a struct, with their types as the source has them."""
    if kind in NOT_CONSTRUCTED:
        return "", ""
    if not isinstance(kind, type) or not issubclass(kind, msgspec.Struct):
        return None
    types: dict[str, str] = {}
    for base in reversed(kind.__mro__):
        types |= vars(base).get("__annotations__", {})
    fields = [
        field.replace(
            annotation=Written(str(types[field.name])),
            default=Written("{}") if "factory" in repr(field.default) else field.default,
        )
        for field in inspect.signature(kind).parameters.values()
    ]
    return str(inspect.Signature(fields)), ""


def setup(app: Sphinx) -> None:
    app.add_transform(LinkNames)
    app.connect("autodoc-process-signature", signature)
    app.connect("autodoc-process-docstring", docstring_to_rst)
