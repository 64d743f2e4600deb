"""The event loop of the node, the zygote and the mailroom, and what it does with an exception.

MODULES.
reactor            waits for descriptors and timers; start here
containment        keeps an exception in one feature from ending the node
contained_reactor  a view of the loop that does this for each callback
"""
