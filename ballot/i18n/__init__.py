"""Translations, and the formatting of numbers and times for each language.

Start with `language`, which translates into the current reader's language. `catalog` loads the
gettext files in `languages/`. `numbers`, `rounding` and `local_time` format and parse values.
"""
