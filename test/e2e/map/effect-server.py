"""Records what is posted to each path, over TCP and over a Unix socket. GET returns it, a line for each request."""

import socketserver
import sys
import threading
from collections import defaultdict
from http.server import BaseHTTPRequestHandler

posted: dict[str, list[bytes]] = defaultdict(list)


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        posted[self.path].append(self.rfile.read(int(self.headers["Content-Length"])) + b"\n")
        self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n")

    def do_GET(self) -> None:
        self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n" + b"".join(posted[self.path]))


socketserver.TCPServer.request_queue_size = 64
tcp = socketserver.ThreadingTCPServer((sys.argv[1], 0), Handler)
unix = socketserver.ThreadingUnixStreamServer(sys.argv[2], Handler)
threading.Thread(target=unix.serve_forever, daemon=True).start()
print(tcp.server_address[1], flush=True)
tcp.serve_forever()
