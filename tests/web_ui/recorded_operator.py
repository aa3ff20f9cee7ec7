"""Serves the shipped web UI on loopback, with the JSON that the operator's code produced for its sample clusters.

A Rust test fails if responses.jsonl is out of date. To update it after a change to the JSON or to the samples:

    OTTLA_UPDATE_FIXTURES=1 cargo test -p ottla-operator --lib web_ui
"""

import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl

HERE = Path(__file__).resolve().parent
SOURCE = HERE.parents[1] / "operator/src/web_ui"


class RecordedOperator(ThreadingHTTPServer):
    """Tests may change `responses`, which is by path. A number in it is an HTTP error, and a function gets the query."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        headers, *lines = map(json.loads, (HERE / "responses.jsonl").read_text().splitlines())
        self.policy = headers["contentSecurityPolicy"]
        self.responses, self.redacted = (
            {it["path"]: it["body"] for it in lines if it["client"] == client} for client in ("local", "remote")
        )
        self.url, self.prefix = f"http://127.0.0.1:{self.server_port}/", ""
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        if not self.path.startswith(self.server.prefix):
            return self.send_error(404)
        path, _, query = self.path.removeprefix(self.server.prefix).partition("?")
        files = {"/": ("text/html", SOURCE / "index.html")} | {
            f"/{it.name}": ("text/javascript", it) for it in SOURCE.glob("*.js")
        }
        if path in files:
            kind, body = files[path][0], files[path][1].read_bytes()
        elif isinstance(response := self.server.responses.get(path, 404), int):
            return self.send_error(response)
        else:
            data = response(**dict(parse_qsl(query, keep_blank_values=True))) if callable(response) else response
            kind, body = "application/json", json.dumps(data).encode()
        self.send_response(200)
        self.send_header("Content-Type", f"{kind}; charset=utf-8")
        self.send_header("Content-Security-Policy", self.server.policy)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass
