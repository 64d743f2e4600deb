"""Makes and checks `*-stores.tar.xz`: what durable actors, `otp run` and `ballot serve` store."""

import sys
from pathlib import Path

# The stored data names the modules in this folder without a package, such as `stored_bank`.
sys.path.append(str(Path(__file__).with_name("app")))
