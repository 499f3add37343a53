"""The Connect protocol with JSON, and failover between controllers."""

import http.client
import json
import logging
import os
import secrets
import ssl
import struct
import time
import uuid
from collections.abc import Generator, Iterator, Mapping, Sequence
from contextlib import contextmanager

from ._errors import MusterError, error_for
from ._records import JSON, Message

logger = logging.getLogger("muster_client")

# A controller that is silent for this long is taken to hang. Calls that wait ask for less.
SILENCE_TIMEOUT_S = 30
# How long one call waits at the controller.
POLL_S = 10
MAX_PAUSE_S = 5
RETRY_CODES = ("unavailable", "deadline_exceeded", "resource_exhausted")
# A message of a stream has flags and a length in front.
ENVELOPE = struct.Struct(">BI")
END_OF_STREAM = 2
# A controller closes the connection on a much larger request, which would look like an outage.
MAX_REQUEST_BYTES = 16 << 20


def new_request_id() -> str:
    """Returns a UUIDv7, under which a controller executes a request only once."""
    milliseconds, version, variant = time.time_ns() // 1_000_000, 7, 0b10
    return str(uuid.UUID(int=milliseconds << 80 | version << 76 | variant << 62 | secrets.randbits(62)))


class Transport:
    """Calls one controller until it fails, then the next. Threads may share it, because each call has its own connection."""

    def __init__(self, controllers: Sequence[str], ca_pem: str, token: str, give_up_after_s: float) -> None:
        if isinstance(controllers, str) or not controllers or not ca_pem or not token.strip():
            raise ValueError("a client needs a list of controllers, their CA and a token; `muster token create --json` prints all three")
        self._controllers = list(controllers)
        self._current = 0
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._tls.load_verify_locations(cadata=ca_pem)
        self._token = token.strip()
        self._give_up_after_s = give_up_after_s

    def call(self, method: str, request: Mapping[str, JSON]) -> Message:
        """Returns the first answer. The request must be safe to repeat."""
        failover = Failover(self)
        while True:
            try:
                with self._post(method, "application/json", json.dumps(request).encode()) as response:
                    return Message(json.loads(response.read()))
            except MusterError as error:
                failover.recover(error)

    def stream(self, method: str, request: Mapping[str, JSON]) -> Generator[Message, None, None]:
        """Yields the messages of one stream from one controller. The caller resumes it."""
        body = json.dumps(request).encode()
        with self._post(method, "application/connect+json", ENVELOPE.pack(0, len(body)) + body) as response:
            while True:
                flags, length = ENVELOPE.unpack(read_exactly(response, ENVELOPE.size))
                message = Message(json.loads(read_exactly(response, length)))
                if flags & END_OF_STREAM:
                    raise read_error(message.child("error"), "the controller has ended the stream")
                yield message

    @contextmanager
    def _post(self, method: str, content_type: str, body: bytes) -> Iterator[http.client.HTTPResponse]:
        if len(body) > MAX_REQUEST_BYTES:
            raise error_for("TOO_LARGE", f"the request has {len(body)} bytes; pass large data in files")
        address = self._controllers[self._current]
        headers = {"Authorization": "Bearer " + self._token, "Content-Type": content_type, "Connect-Protocol-Version": "1"}
        if traceparent := os.environ.get("TRACEPARENT"):
            headers["traceparent"] = traceparent
        connection = http.client.HTTPSConnection(address, timeout=SILENCE_TIMEOUT_S, context=self._tls)
        try:
            connection.request("POST", "/muster.api.v1." + method, body, headers)
            response = connection.getresponse()
            if response.status != http.HTTPStatus.OK:
                raise read_refusal(address, response)
            yield response
        except ssl.SSLCertVerificationError as error:
            raise error_for("unauthenticated", f"{address}: {error.verify_message}; check the address and the CA") from error
        except (OSError, http.client.HTTPException) as error:
            raise error_for("unavailable", f"{address}: {error!r}") from error
        finally:
            connection.close()


class Failover:
    """The retries of one call, or of one stream since its last message."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._failing_since: float | None = None
        self._pause_s = 0.1

    def recover(self, error: MusterError) -> None:
        """Pauses and moves on to the next controller. Raises the error if that cannot help, or has not for too long."""
        transport = self._transport
        self._failing_since = self._failing_since or time.monotonic()
        if error.code not in RETRY_CODES or time.monotonic() - self._failing_since >= transport._give_up_after_s:
            raise error
        logger.warning("%s; trying the next controller", error)
        transport._current = (transport._current + 1) % len(transport._controllers)
        time.sleep(self._pause_s)
        self._pause_s = min(2 * self._pause_s, MAX_PAUSE_S)


def read_exactly(response: http.client.HTTPResponse, size: int) -> bytes:
    data = response.read(size)
    if len(data) < size:
        raise http.client.IncompleteRead(data)
    return data


def read_error(error: Message, otherwise: str) -> MusterError:
    return error_for(error.read("code", str) or "unavailable", error.read("message", str) or otherwise)


def read_refusal(address: str, response: http.client.HTTPResponse) -> MusterError:
    status = f"{address} answered {response.status} {response.reason}"
    if response.headers.get_content_type() == "application/json":
        return read_error(Message(json.loads(response.read())), status)
    return error_for("unavailable" if response.status >= http.HTTPStatus.INTERNAL_SERVER_ERROR else "unimplemented", status)
