"""Deferred calls: the rows that `self.otp.later` saves, until their receiver has run them.

MODULES.
later    the handles of `self.otp.later`
outbox   when calls are made and repeated (pure)
failed   keeps calls that have raised, until somebody retries or drops them (pure)
attempt  what the end of one attempt means for its call
"""
