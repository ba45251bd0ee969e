"""Runs the async tests on a clock that a busy machine does not advance."""

from patient_loop import PatientLoop


def pytest_asyncio_loop_factories():
    return {"patient": PatientLoop}
