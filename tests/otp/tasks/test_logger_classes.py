"""A worker that forwards its records keeps the class that a library gives its logger."""

import pytest

from tests.otp.programs import run_python, write

LIBRARY = """
import logging

class Redacting(logging.Logger):
    def _log(self, level, text, *more, **options):
        super()._log(level, text.replace("hunter2", "***"), *more, **options)

early = logging.getLogger("library.early")
logging.setLoggerClass(Redacting)
log = logging.getLogger("library")
logging.setLoggerClass(logging.Logger)

def work():
    log.info("password hunter2")
    early.info("below %s", type(early.parent).__name__)
"""
PROGRAM = """
import logging, sys, otp, library

if __name__ == "__main__":
    logging.basicConfig(stream=sys.stdout, format="%(message)s")
    library.log.setLevel("INFO")
    with otp.{}(1, fork=False) as executor:
        executor.submit(library.work).result()
"""


@pytest.mark.long
@pytest.mark.parametrize("kind", ["Executor", "ProcessPoolExecutor"])
def test_the_logger_has_its_class_and_the_programs_level(tmp_path, kind):
    write(tmp_path, library_py=LIBRARY, program_py=PROGRAM.format(kind))

    done = run_python("program.py", cwd=tmp_path)

    assert done.stdout == "password ***\nbelow Redacting\n", done.stderr
