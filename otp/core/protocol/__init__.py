"""The protocol between the processes of otp: the formats of messages, and the rules that sender
and receiver must share. Code that sends them belongs in `otp.core.network`.

MODULES.
frames               the envelope of each message, and the orders between node, zygote and mailroom;
                     start here
direct_calls         calls that bypass the mailroom
jobs                 the deferred calls of a shard to actors, pools and servers
receipts             tells the sender of casts how far their receiver has come
short_path           the limit below which a call takes fewer steps
release              describes a version of the user's code
versions             which versions of otp may talk to each other
alert_tasks          what a node asks of its alert process
paths                paths in a supervision tree
singleton_addresses  which addresses mean the same process on all nodes
key_slots            divides the keys of a singleton among nodes
"""
