"""The foundation that all processes of otp share: messages, pickling and system calls.

Pickles name most modules at this level, so those cannot move. `messages`, `requests`, `reports`
and `tree` are what programs exchange, and `codec` encodes them. `pickling`, `pickled` and the
`script` modules handle arbitrary Python values, `raised` handles exceptions, and `large` and
`shared` put big values in shared memory.

A process pool loads `errors`, `reason` and their base `record`, so those do not import msgspec.

`previous_release` has what only a running node of the previous release needs.

PACKAGES.
protocol        what the processes say to each other; start with its `frames`
encoding        helps `codec` to decode messages for their handlers
views           the structs that describe a cluster and its jobs
status          the states of children, and notes on clocks
network         sockets, TLS and certificates
loop            the event loop
imports         finds and imports the user's modules
reducers        special ways to pickle
variables       sends the global variables of a script
script_loading  protects the receiver's classes and caches
node_files      which files a node has created
system          wraps Linux and the terminal
hints           hides differences between Python versions
"""
