import sys
from pathlib import Path

from tests.release_check.runner import main
from tests.release_check.steps import STEPS

if __name__ == "__main__":
    sys.exit(main(STEPS, Path(__file__).resolve().parents[2], sys.argv[1:]))
