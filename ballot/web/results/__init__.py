"""Counts elections for a site, and exports their ballots.

Start with `counts`, which caches results and runs `count_job` in another process. `exports` and
`export_job` do the same for downloads. `other_sites` compares a count with those of the other
communities.
"""
