import sys
from pathlib import Path

from tests.release_check.runner import main
from tests.release_check.steps import CHECKS

if __name__ == "__main__":
    if len(sys.argv) < 2 or sys.argv[1] not in CHECKS:
        sys.exit(f"the first argument must be {' or '.join(CHECKS)}")
    sys.exit(main(CHECKS[sys.argv[1]], Path(__file__).resolve().parents[2], sys.argv[2:]))
