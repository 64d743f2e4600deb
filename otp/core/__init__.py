"""The foundation that all processes of otp share: messages, pickling and system calls.

Pickles name most modules at this level, so those cannot move. `messages`, `requests`, `reports`
and `tree` are what programs exchange, and `codec` encodes them. `pickling`, `pickled` and the
`script` modules handle arbitrary Python values, `raised` handles exceptions, and `large` and
`shared` put big values in shared memory.

PACKAGES.
protocol    what the processes say to each other; start with its `frames`
network     sockets, TLS and certificates
loop        the event loop
imports     finds and imports the user's modules
reducers    special ways to pickle
variables   sends the global variables of a script
node_files  which files a node has created
system      wraps Linux and the terminal
hints       hides differences between Python versions
"""
