"""A vote before it is sealed: its questions and rules.

Start with `election_file`, which turns a file into definitions of elections. `form` does the same
for the officers' web form, with `rule_menus` and `reminders` for some of its fields.
`seal_warnings` finds likely mistakes.
"""
