"""A worker that shows its environment. The scan on import would affect other modules' workers."""

import os

import otp

AT_IMPORT = dict(os.environ)


class Variables(otp.Actor):
    def get(self) -> dict[str, str]:
        """Returns the variables that it has, or had on import."""
        return AT_IMPORT | dict(os.environ)
