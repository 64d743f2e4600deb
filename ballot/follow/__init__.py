"""`ballot follow`: reacts to each change of an election, through the HTTP API of its sites.

Start with `following`. It receives changes from `site_client`, and acts on them with
`shell_command` or writes result files with `folder`.
"""
