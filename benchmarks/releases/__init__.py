"""The benchmark of `otp deploy`."""
