"""Teaches kombu the scheme queen://.

kombu has no entry point for transports, but loads those for serializers when it is imported. So every program that
uses kombu imports this module, which therefore stands outside pg_queen and imports no database driver.
"""

from kombu.transport import TRANSPORT_ALIASES

TRANSPORT_ALIASES.setdefault("queen", "pg_queen.celery:Transport")

# Without an encoder and a decoder, kombu can neither send nor accept anything under this content type.
NO_SERIALIZER = (None, None, "application/x-queen-transport")
