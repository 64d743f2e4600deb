"""`otp top`: all processes of a node, live."""
