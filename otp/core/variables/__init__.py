"""The sender's side of a script's global variables: which ones a call needs, and whether they have
changed. `otp.core.script` recreates them in the receiver.

MODULES.
script_variables  sends each variable, and each change, once; start here
changes           notices a change inside a value
notices           finds the objects whose copies may give a wrong result
copies            in a worker, fails a call that has changed such a copy
"""
