"""Carries context, such as a trace or a tenant, from a caller into the method that it calls.

Start with `call_hooks`, which collects `headers` in the caller. `scope` runs the hooks in the
actor, and `open_telemetry` is a ready-made hook. `copy_hook` checks a script's shared objects.
"""
