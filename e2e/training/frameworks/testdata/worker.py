"""The protocol between the Go test and a framework: one JSON request and one JSON reply per line."""

import hashlib
import json
import os
import sys
import traceback


def digest(state):
    """Returns a hash of nested training state. Equal hashes mean that a resume restored what was saved."""

    def plain(value):
        if isinstance(value, dict):
            return sorted((str(key), plain(item)) for key, item in value.items())
        if isinstance(value, (list, tuple)):
            return [plain(item) for item in value]
        if hasattr(value, "to_local"):  # a DTensor
            value = value.to_local()
        return value.tolist() if hasattr(value, "tolist") else value

    return hashlib.sha256(repr(plain(state)).encode()).hexdigest()


def serve(versions, handle):
    """Answers requests until stdin is closed. handle(case, operation, path) returns a digest or raises."""
    replies = os.fdopen(os.dup(1), "w", buffering=1)
    os.dup2(2, 1)  # frameworks print to stdout
    print(json.dumps({"versions": versions}), file=replies)
    for line in sys.stdin:
        request = json.loads(line)
        try:
            reply = {"digest": handle(request["case"], request["operation"], request["path"])}
        except Exception:
            reply = {"error": traceback.format_exc()}
        print(json.dumps(reply), file=replies)
