"""What the client and the transport for Celery share. It is private, and uses only the standard library.

It is outside of `majorityd`, because importing that loads gRPC, which the transport must not.

PYTEST_DONT_REWRITE
"""
