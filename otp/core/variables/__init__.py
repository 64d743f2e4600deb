"""The sender's side of a script's global variables: which ones a call needs, and whether they have
changed. `otp.core.script` recreates them in the receiver.

MODULES.
script_variables  sends each variable, and each change, once; start here
changes           notices a change inside a value
notices           warns where a copy of a variable may give a wrong result
"""

from otp.core import former_names as former_names  # delete in 0.12.0
