"""Reads the forms that browsers send.

A route describes its form as a struct with defaults, and gets it as the dependency `form`:

    @post_form("/office/outbox", OutboxForm)
    async def outbox(form: NamedDependency[OutboxForm]) -> ...

No value is an error here, since only the page can say what is wrong. The type of a field says how
it is read: see `_READERS`. A field of the type `Texts` or `Files` gets all texts or files by their
names, for forms that number them. One of the type `Form` gets all texts as they were sent.
"""

from __future__ import annotations

import base64
import io
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, NewType, TypeAlias, cast
from urllib.parse import parse_qs

import msgspec
from litestar import Request, post
from litestar.datastructures import UploadFile
from litestar.di import Provide
from litestar.exceptions import ClientException

from ballot.i18n.numbers import whole_number
from ballot.office.ballot_size import BALLOT_FIELDS_MAX
from ballot.web.base.guard import BODY_BYTES_MAX

Form: TypeAlias = Mapping[str, Sequence[str]]
Texts: TypeAlias = dict[str, str]
Files: TypeAlias = dict[str, UploadFile]
Verbatim = NewType("Verbatim", str)
"""The most fields in a form, as in the largest ballot. A route's `fields_max` overrides it."""

FIELDS_MAX = BALLOT_FIELDS_MAX
"""The most fields in a form: enough for the largest ballot. A route's `fields_max` overrides it."""
NO_NUMBER = -1
"""The value of an `int` field whose text is not a whole number."""

_KEPT_FILE = "kept-file:"
_READERS: Mapping[object, Callable[[Sequence[str]], object]] = {
    str: lambda sent: sent[0].strip(),
    str | None: lambda sent: sent[0].strip(),
    str | msgspec.UnsetType: lambda sent: sent[0].strip() or msgspec.UNSET,
    Verbatim: lambda sent: sent[0],
    tuple[str, ...]: lambda sent: sent,
    bool: lambda sent: True,  # browsers send only the boxes with a mark, and the pressed button
    int: lambda sent: NO_NUMBER if (n := whole_number(sent[0].strip())) is None else n,
}
"""Converts the texts that were sent for a field, by the field's type."""


class ButtonForm(msgspec.Struct, frozen=True):
    """The fields of each officer's button. `id` and `seen` are for `OfficerActions.act`."""

    action: str = ""
    id: str = ""
    seen: str = ""
    reason: str = ""


async def form_data(request: Request[Any, Any, Any], what: str = "form") -> dict[str, list[str]]:
    """Returns the fields of a form without files. Raises ClientException."""
    most = request.route_handler.opt.get("fields_max", FIELDS_MAX)
    try:
        body = (await request.body()).decode()
        return parse_qs(body, keep_blank_values=True, max_num_fields=most)
    except ValueError:
        raise ClientException(f"This is not a valid {what} for this page.") from None


def as_struct[F: msgspec.Struct](
    kind: type[F], texts: Form, files: Mapping[str, UploadFile] = {}
) -> F:
    """Converts a submitted form to a struct, and ignores unknown fields."""
    return msgspec.convert(values_of(msgspec.structs.fields(kind), texts, files), kind)


def values_of(
    fields: Iterable[msgspec.structs.FieldInfo], texts: Form, files: Mapping[str, UploadFile] = {}
) -> dict[str, Any]:
    """Returns the submitted values for these fields of a struct."""
    values: dict[str, Any] = {}
    for field in fields:
        name = field.encode_name
        if field.type == Texts:
            values[name] = {each: sent[0].strip() for each, sent in texts.items()}
        elif field.type == Form:
            values[name] = texts
        elif field.type == Files:
            values[name] = files
        elif field.type == UploadFile | None:
            values[name] = files.get(name)
        elif name in texts:
            values[name] = _READERS[field.type](texts[name])
    return values


async def read_form[F: msgspec.Struct](request: Request[Any, Any, Any], kind: type[F]) -> F:
    """Returns the form of a request. Raises ClientException."""
    if not any(each.type in (Files, UploadFile | None) for each in msgspec.structs.fields(kind)):
        return as_struct(kind, await form_data(request))
    return as_struct(kind, *await _with_files(request))


async def sent_fields(request: Request[Any, Any, Any]) -> tuple[Form, Files]:
    """Returns the texts and files of any form. Raises ClientException."""
    if request.content_type[0] == "multipart/form-data":
        return await _with_files(request)
    return await form_data(request), {}


async def _with_files(request: Request[Any, Any, Any]) -> tuple[Form, Files]:
    """A file counts only if it has a name: browsers also send a field in which none was chosen."""
    texts, files = dict[str, list[str]](), Files()
    for name, value in (await request.form()).multi_items():
        if name.startswith(_KEPT_FILE) and isinstance(value, str):
            files.setdefault(name.removeprefix(_KEPT_FILE), _KeptFile(value))
        elif not isinstance(value, UploadFile):
            texts.setdefault(name, []).append(str(value))
        elif value.filename:
            files.setdefault(name, value)
    return texts, files


async def file_as_field(name: str, file: UploadFile) -> tuple[str, str]:
    """Returns the name and text of a hidden field that sends a file again."""
    content = base64.b64encode(await file.read()).decode()
    return f"{_KEPT_FILE}{name}", f"{content}:{file.filename}"


class _KeptFile(UploadFile):
    """A file from `file_as_field`. It stays in memory, since Litestar closes only its own files."""

    def __init__(self, text: str) -> None:
        content, _, self.filename = text.partition(":")
        self.content_type, self.headers = "application/octet-stream", {}
        try:
            self.file = cast(Any, io.BytesIO(base64.b64decode(content)))
        except ValueError:
            raise ClientException("This is not a valid file for this page.") from None


def post_form(
    path: str, kind: type[msgspec.Struct] | None, bytes_max: int = BODY_BYTES_MAX, **opt: Any
) -> post:
    """Decorates the route of a form. Without a `kind`, the route reads the form by itself."""

    async def form(request: Request[Any, Any, Any]) -> Any:
        return kind and await read_form(request, kind)

    return post(
        path,
        dependencies={"form": Provide(form)},
        include_in_schema=False,
        opt=opt,
        request_max_body_size=bytes_max,
        status_code=200,
    )
