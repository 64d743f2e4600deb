"""Emails to members and officers.

`mailings`, `to_officers` and `link_again` queue emails in the officers' database, with texts from
`mail_texts`. Start with `smtp`, which sends the queue within the `rate_limit`, and classifies
failures with `smtp_replies`.
"""
