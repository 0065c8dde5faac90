"""The connection to Splunk's HTTP event collector. Blocking."""

from __future__ import annotations

import errno
import os
import zlib

from shoal.engine.keeper.log_connection import LogConnection

PATH = "/services/collector/event/1.0"
_MAX_RESPONSE_BYTES = 1024
_GZIP_WINDOW_BITS = 31
# answers that are about the events themselves, so that sending them again is useless
_HOPELESS = (400, 413)


class LogCollector(LogConnection):
    """Sends each batch of events as a request."""

    def check(self) -> None:
        """Ask whether a collector is there. Raises OSError."""
        self._request("OPTIONS", b"", {})

    def send(self, message: bytes) -> None:
        """Send events. Raises OSError, after which the connection must be closed; with EMSGSIZE, they are refused."""
        headers = {"Authorization": f"Splunk {self._settings['token']}"}
        if (level := self._settings["compression_level"]) is not None:
            message = zlib.compress(message, level, _GZIP_WINDOW_BITS)
            headers["Content-Encoding"] = "gzip"
        if self._settings["has_channel"]:
            digits = os.urandom(16).hex()
            parts = (digits[:8], digits[8:12], digits[12:16], digits[16:20], digits[20:])
            headers["X-Splunk-Request-Channel"] = "-".join(parts)
        self._request("POST", message, headers)

    def _request(self, method: str, body: bytes, headers: dict[str, str]) -> None:
        import http.client  # with TLS and the parser of mail, which most keepers never need

        self._close_if_ended()
        client = http.client.HTTPConnection(*self._settings["address"])
        client.sock = self.open()
        try:
            client.request(method, PATH, body, headers)
            with client.getresponse() as response:
                answer = response.read(_MAX_RESPONSE_BYTES).decode("utf-8", "replace")
                is_reusable = response.isclosed() and not response.will_close
        except http.client.HTTPException as error:
            raise OSError(errno.EPROTO, f"the answer is not HTTP: {error!r}") from None
        if not is_reusable:
            self.close()
        if response.status != http.client.OK:
            number = errno.EMSGSIZE if response.status in _HOPELESS else errno.EIO
            raise OSError(number, f"the collector answered {response.status} {response.reason}: {answer.strip()}")
