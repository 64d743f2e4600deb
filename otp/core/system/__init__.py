"""What otp asks of Linux: system calls, executables, safe paths, readiness."""
