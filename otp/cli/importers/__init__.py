"""Converts the configuration files of other process managers, for `otp import`.

Each format has a module that turns its settings into `blocks`, which are written as YAML. `daemons`
recognises commands that would leave the foreground. Start at `procfile`, the simplest converter.
"""
