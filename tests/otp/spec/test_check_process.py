import sys

import pytest

from otp.spec import check_process


class JobOfAnotherBuild:
    def __reduce__(self):
        return __import__, ("otp.moved_elsewhere",)


@pytest.mark.long
def test_a_job_that_the_other_otp_lacks_is_not_blamed_on_the_project():
    setting = check_process.Setting(path=(), python=sys.executable)
    with pytest.raises(check_process.WrongPython, match="another build of otp"):
        check_process.run(JobOfAnotherBuild(), setting, 60)
