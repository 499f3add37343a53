"""Stands in for an inference server and for a reward model. It listens on the port that Muster has chosen."""

import json
import os
import random
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

PAYOFFS = (0.1, 0.3, 0.9, 0.5)
SAMPLES = 64


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.answer("ready")

    def do_POST(self) -> None:
        """Answers from the request alone, so that any replica gives the same answer."""
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if self.path == "/rollout":
            self.answer(random.Random(request["seed"]).choices(range(len(PAYOFFS)), request["policy"], k=SAMPLES))
        else:
            self.answer([PAYOFFS[action] for action in request["actions"]])

    def answer(self, value: object) -> None:
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(value).encode())


if __name__ == "__main__":
    ThreadingHTTPServer(("", int(os.environ["MUSTER_PORT"])), Handler).serve_forever()
