"""The subjects of the surface. Each has a file in `recorded/`."""

import os
from unittest import mock

from tests.compat.surface import ballot_source
from tests.compat.surface.ballot_outputs import ballot_outputs
from tests.compat.surface.ballot_statuses import statuses
from tests.compat.surface.choices import choices
from tests.compat.surface.commands import commands
from tests.compat.surface.files import Surface
from tests.compat.surface.otp_defaults import effective_defaults
from tests.compat.surface.otp_durable import durable_outputs
from tests.compat.surface.otp_health import health_outputs
from tests.compat.surface.otp_outputs import otp_outputs
from tests.compat.surface.otp_updates import update_outputs
from tests.compat.surface.otp_variables import variables
from tests.compat.surface.python_names import python_names
from tests.compat.surface.schemas import tree_fields

SUBJECTS = {
    "python": python_names,
    "commands": commands,
    "choices": choices,
    "otp-trees": tree_fields,
    "otp-defaults": effective_defaults,
    "otp-outputs": otp_outputs,
    "otp-health-outputs": health_outputs,
    "otp-update-outputs": update_outputs,
    "otp-durable-outputs": durable_outputs,
    "otp-variables": variables,
    "ballot-files": ballot_source.file_fields,
    "ballot-metrics": ballot_source.metrics,
    "ballot-routes": ballot_source.routes,
    "ballot-outputs": ballot_outputs,
    "ballot-statuses": statuses,
}
SETTINGS_OF_TESTS = ("OTP_TEST_", "BALLOT_WRITER_SECONDS")


def collect(subject: str) -> Surface:
    """Returns today's surface, without the user's variables: they change defaults and nodes."""
    with mock.patch.dict(os.environ):
        for name in list(os.environ):
            if name.startswith(("OTP_", "BALLOT_")) and not name.startswith(SETTINGS_OF_TESTS):
                del os.environ[name]
        return SUBJECTS[subject]()
