"""The command line of `otp bench`.

Start at `command`, which runs `otp.bench` and prints the result. `progress` draws the progress bar.
"""
