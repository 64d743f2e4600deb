"""Presents a result as text, tables, charts and pages, without a cluster.

Start with `result_text` for the terminal, or `result_page` for HTML. The page combines `sentences`,
`tables`, `bars` and `sankey`, and `html` renders it. `shares` decides which totals are public.
`stages`, `history` and `opening_status` describe the progress of a vote, and `minutes` records all
of it in one file.
"""
