"""python3 app.py ROLE. `web` needs a new thread for each request. The other roles misbehave once /mnt/greedy exists."""
import hashlib, http.server, os, subprocess, sys, threading, time


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.answer(open('version', 'rb').read())

    def do_POST(self):
        """The hole: it runs the body in a shell."""
        script = self.rfile.read(int(self.headers['Content-Length']))
        self.answer(subprocess.run(['sh', '-c', script], stdout=subprocess.PIPE, stderr=subprocess.STDOUT).stdout)

    def answer(self, body):
        self.send_response(200)
        self.send_header('Content-Length', len(body))
        self.end_headers()
        self.wfile.write(body)


def repeat(step, pause):
    while True:
        try:
            step()
        except (OSError, RuntimeError):
            time.sleep(0.1)
        time.sleep(pause)


def start(work):
    threading.Thread(target=work, daemon=True).start()


role, kept, chunk = sys.argv[1], [], b'x' * 2**20
if role == 'web':
    http.server.ThreadingHTTPServer(('', int(os.environ['PORT'])), Handler).serve_forever()
while not os.path.exists('/mnt/greedy'):
    time.sleep(0.2)
if role == 'memory':
    repeat(lambda: kept.append(bytearray(chunk)), 0.01)
if role == 'shm':
    file = open('/dev/shm/large', 'ab', buffering=0)
    repeat(lambda: file.write(chunk), 0.01)
if role == 'threads':
    repeat(lambda: start(lambda: time.sleep(3600)), 0)
if role == 'forks':
    os.execvp('perl', ['perl', '-MPOSIX', '-e', 'while (1) { setsid; defined fork or sleep 1 }'])
if role == 'spin':
    for _ in range(16):
        start(lambda: hashlib.pbkdf2_hmac('sha256', b'', b'', 2**31 - 1))  # it does not hold Python's lock
time.sleep(3600)
