"""The soak's application with data. `POST /STORE/7` writes row 7, and then answers 200. `GET /STORE` lists the rows."""
import functools, http.server, json, os, re, sqlite3, threading

import psycopg2

TABLE = 'CREATE TABLE IF NOT EXISTS orders (number integer)'


@functools.cache
def cursor_of(store):
    if store == 'postgres':
        connection = psycopg2.connect(user='postgres', connect_timeout=3, tcp_user_timeout=5000, keepalives_idle=3)
        connection.autocommit = True
    elif store == 'mysql':
        import pymysql
        address = {'host': os.environ['DB_SERVICE_HOST'], 'port': int(os.environ['DB_SERVICE_PORT'])}
        connection = pymysql.connect(**address, user='shop', password='secret', database='shop', autocommit=True, read_timeout=5)
    else:
        connection = sqlite3.connect('db/orders.db', isolation_level=None, check_same_thread=False)
        connection.executescript('PRAGMA journal_mode=WAL; PRAGMA wal_autocheckpoint=100')
    cursor = connection.cursor()
    cursor.execute(TABLE)
    return cursor


def open_file():
    return open(os.environ['FOLDER'] + '/orders.txt', 'a+')


def write(store, number):
    if store != 'files':
        cursor_of(store).execute(f'INSERT INTO orders VALUES ({int(number)})')
        return
    with open_file() as file:
        print(f'<{number}>', file=file, flush=True)  # a full disk can cut a line, which must not look like another row
        os.fsync(file)


def read(store):
    if store == 'files':
        with open_file() as file:
            file.seek(0)
            return [int(number) for number in re.findall(r'<(\d+)>', file.read())]
    if store in ('postgres', 'mysql', 'sqlite'):
        cursor_of(store).execute('SELECT number FROM orders')
        return [number for number, in cursor_of(store)]


class Handler(http.server.BaseHTTPRequestHandler):
    turn = threading.Lock()

    def do_GET(self):
        if self.path == '/':
            self.answer(200, None)
        else:
            self.work(read)

    def do_POST(self):
        self.work(write)

    def work(self, task):
        with self.turn:
            try:
                status, result = 200, task(*self.path.split('/')[1:])
            except Exception as failure:
                cursor_of.cache_clear()
                status, result = 500, repr(failure)
        self.answer(status, result)

    def answer(self, status, result):
        body = json.dumps(result).encode()
        self.send_response(status)
        self.send_header('Content-Length', len(body))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


http.server.ThreadingHTTPServer(('', int(os.environ['PORT'])), Handler).serve_forever()
