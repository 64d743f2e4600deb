"""Recognizes the name of an option that rejects the candidates, such as "Re-open nominations".

A name only suggests the flag `none_of_the_above`. The count follows the flag, never the name.
"""

from __future__ import annotations

import re

_NO_CANDIDATE = re.compile(
    r"""
    # "None of the above" and "Against all"
    ^\W*(none\ of|neither|cap\ d(e|els|['\u2019]\w+)|žádn\w+\ z|kein\w*\ (davon|der|von)|ningun[oa]
        |aucune?|nessun[oa]|geen\ van|żad\w+\ z|nenhuma?|inge[nt]\ av|жод\w+|لا\ ([أا]حد|شيء))\b
    | ^\W*(none|nobody|no[ -]one|no\ candidates?|ningú|nikdo|niemand|nadie|nikt|ninguém|ніхто)\W*$
    | ^against\ all|proti\ všem|gegen\ alle|przeciw\w*\ wszystkim|^проти\ (всіх|усіх)
    # "Re-open nominations": a word for opening again, and one for nominations
    | ^(?=.*(re\W?open|reob|reab|r(é)?ouv|riap|heropen|öffn|öppna|otevř|otw[oóa]r|відкри|فتح))
        .*(nomin|[ck]andida|kandyda|vorschl|zgłosze|висун|висув|кандида|ترش)
    # Only in capitals or with dots, since Ron is a name.
    | ^\W*((?-i:R[Oo]N|NOTA)|r\.o\.n|n\.o\.t\.a)[\W\d]*$
    """,  # noqa: RUF001
    re.IGNORECASE | re.VERBOSE,
)

_USUAL_NAME = re.compile(
    r"\W*(re\W?open nominations?|none of (the above|these)|(?-i:RON|NOTA))(\W+(?-i:RON|NOTA))?\W*",
    re.IGNORECASE,
)


def surely_names_nobody(name: str) -> bool:
    """Returns whether no real candidate has this name, unlike "Neither Left nor Right"."""
    return _USUAL_NAME.fullmatch(name) is not None


def names_nobody(name: str) -> bool:
    """Returns whether a name rejects the candidates, in any language of the site."""
    return _NO_CANDIDATE.search(name) is not None
