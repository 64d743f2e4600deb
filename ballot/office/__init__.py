"""The logic behind the officers' pages: preparing and running a vote.

Start with `database`, which stores votes, members and emails. Officers write a `draft` and load
`members`; `sealing` then creates the elections. After that, `actions` and `member_changes` send
their commands to the cluster, while `background` polls the votes and sends `mail`. The pages
themselves are in `ballot.web.office`.
"""
