"""Helps `otp.core.codec` to decode messages for their handlers.

MODULES.
handler_warnings  warns of handlers that would silently ignore messages
"""
