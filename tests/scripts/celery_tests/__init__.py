"""The parts of tests/scripts/celery-suites."""
