"""Registers the mark that the helpers of the system tests use when they are imported."""


def pytest_configure(config):
    config.addinivalue_line("markers", "cluster(kind): see tests/system/conftest.py")
