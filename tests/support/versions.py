"""Version numbers around today's, for copies of the package that pose as other releases."""

import otp

_MAJOR, _MINOR = map(int, otp.__version__.split(".")[:2])
PREVIOUS_VERSION = f"{_MAJOR}.{_MINOR - 1}.0"
LATER_PATCH = f"{_MAJOR}.{_MINOR}.99"
NEXT_VERSION = f"{_MAJOR}.{_MINOR + 1}.0"
DISTANT_VERSION = f"{_MAJOR}.{_MINOR + 2}.0"
