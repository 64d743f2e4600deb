"""The terms of a node's start: how long it may take, where the node's reports go, and the
options that the node then keeps. `otp.client.start` does the start itself.

MODULES.
start_limit     how long a program waits for its new node
report_logging  passes the node's reports to `logging`
fixed_options   the options that a reload cannot change
upgradable      whether `otp upgrade` can change them, or only a restart
"""
