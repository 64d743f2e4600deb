"""Keeps a new version of a class from writing until every copy of its shard can read the result.

MODULES.
agreement  the rule (pure)
watch      asks the other copies for their versions
receipt_support  whether all copies consult receipts
"""
