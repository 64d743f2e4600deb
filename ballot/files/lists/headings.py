"""Tells what a heading in a list of people is about, and whether it means the members themselves.

A heading is plain if it has no qualifier: "Email" and "Member's email" are, "Work email" is not.
The patterns see a heading in lower case, without accents and punctuation.
"""

import re
from typing import Literal

from ballot.files.name_finder import without_accents
from ballot.files.sheets.cells import key

NamePart = Literal["first", "middle", "whole", "last"]


def _words(pattern: str) -> re.Pattern[str]:
    return re.compile(rf"\b(?:{without_accents(pattern)})\b")


_EMAIL = _words(
    r"(?:e ?)?mail(?:s|ova| ?add?res\w*)?|courriel|correo|correu|correio|e ?post(?:adress)?|mejl"
    r"|posta elettronica|(?:adresse|adreça|dirección) [eé]lectr[oò]ni\w+|пошт\w|(?:ال)?بريد"
)
_ADDRESS = _words(
    r"add?res\w*|adreça|dirección|indirizzo|endereço|elec?tr[oó]ni\w+|id"
    r"|електронн\w+|ел|адреса|(?:ال)?إلكتروني"
)
_NAME_PARTS: dict[NamePart, re.Pattern[str]] = {
    "first": _words(
        r"(?:first|given|fore) ?names?|^first$|vor ?name|prénom|voornaam|förnamn|imię|الاسم الأول"
    ),
    "middle": _words(r"middle ?names?|tussenvoegsel"),
    "last": _words(
        r"(?:last|family|sur) ?names?|^last$|(?:nach|zu|familien) ?name|nom de famille|apellidos?"
        r"|nazwisko|cognom[es]?|sobrenome|achternaam|efternamn|příjmení|прізвище|اسم العائلة"
    ),
    # Beside a column of first or last names, these words mean the other part.
    "whole": _words(
        r"(?:full|member|mitglieds)?names?|nom|nombre|nome|naam|namn|jméno|ім ?я|الاسم"
    ),
}
_FILLER = _words(
    r"members?|voters?|your|own|primary|main|full|complet[oa]?|mitglied(?:e?s)?|adhérente?|membre"
    r"|soci[oa]?|miembro|membro|principale?|lid|medlem(?:mens)?|członka|člena|члена|العضو"
    r"|of|the|s|des?|du|del|d[io]?|l|van|and|und|et|[aeiy]"
)
"""Words that leave a heading plain."""
_OTHER_PERSON = _words(
    r"emergency|ice|kin|parents?|guardians?|mothers?|fathers?|spouses?|partners?|payer|billing"
    r"|doctor|employer|tenants?|agent|coach|manager|sponsor|refer(?:rer|red)|proxy|proxies"
    r"|(?:notfall|eltern|erziehungs|rechnung|ehe|mieter|bevollmächtig)\w*|mutter|vater|zahler"
    r"|urgence|payeur|père|mère|conjointe?|tuteur|responsable|locataire|mandataire"
    r"|emergen(?:cia|za)|padres?|madre|pare|mare|tutore?|cónyuge|pagador|genitore|responsável"
    r"|(?:nood|ouder|förälder|målsman|vårdnadshavar|anhörig|rodzic|opiekun|rodič|zástupc)\w*"
    r"|(?:батьк|екстрен)\w*|\w*طوارئ|ولي"
)
_WORD = re.compile(r"[^\W\d_]+|\d+")
_CAMEL_CASE = re.compile(r"(?<=[a-z])(?=[A-Z][a-z])")


def _normalised(heading: str) -> str:
    return " ".join(_WORD.findall(without_accents(key(_CAMEL_CASE.sub(" ", heading)))))


def _qualifier(rest: str) -> str:
    return " ".join(_FILLER.sub("", rest).split())


def email_qualifier(heading: str) -> str | None:
    """Returns "work" for "Work email", "" for a plain heading, and None for another subject."""
    rest, found = _EMAIL.subn("", _normalised(heading))
    return _qualifier(_ADDRESS.sub("", rest)) if found else None


def name_heading(heading: str) -> tuple[NamePart, str] | None:
    """Returns the part of a name and the qualifier: ("last", "player") for "Player surname"."""
    rest = _normalised(heading)
    parts = []
    for part, pattern in _NAME_PARTS.items():
        rest, found = pattern.subn("", rest)
        if found:
            parts.append(part)
    if not parts:
        return None
    return parts[0] if len(parts) == 1 else "whole", _qualifier(rest)


def is_plain_name(heading: str) -> bool:
    """Returns whether a heading clearly means the members' names, or a part of them."""
    found = name_heading(heading)
    return found is not None and not found[1]


def is_about_others(heading: str) -> bool:
    """Returns whether a heading mentions somebody else, such as a parent or emergency contact."""
    return _OTHER_PERSON.search(_normalised(heading)) is not None
