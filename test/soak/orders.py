"""The soak's application with data. `POST /STORE/7` writes row 7, and then answers 200. `GET /STORE` lists the rows."""
import base64, functools, http.server, json, os, re, socket, sqlite3, threading, urllib.request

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


def address_of(store):
    return os.environ[f'{store.upper()}_SERVICE_HOST'], int(os.environ[f'{store.upper()}_SERVICE_PORT'])


def ask_redis(store, command):
    with socket.create_connection(address_of(store), 5) as connection:
        connection.sendall(f"{'AUTH secret' if store == 'redis' else 'PING'}\r\n{command}\r\nQUIT\r\n".encode())
        answer = connection.makefile().read()
    assert answer.endswith('+OK\n') and '-' not in answer, answer
    return answer


def ask_etcd(path, **keys):
    body = json.dumps({name: base64.b64encode(key.encode()).decode() for name, key in keys.items()}).encode()
    return json.load(urllib.request.urlopen('http://%s:%d/v3/kv/%s' % (*address_of('etcd'), path), body, 5))


@functools.cache
def collection():
    import pymongo
    return pymongo.MongoClient(*address_of('mongo'), serverSelectionTimeoutMS=3000).shop.orders


def open_file(store):
    """The store `loose` is a file next to the code, outside every volume."""
    return open('orders.txt' if store == 'loose' else os.environ['FOLDER'] + '/orders.txt', 'a+')


def write(store, number):
    if store in ('redis', 'aof'):
        ask_redis(store, f'RPUSH orders <{number}>')
    elif store == 'etcd':
        ask_etcd('put', key=number)
    elif store == 'mongo':
        collection().insert_one({'_id': int(number)})
    elif store in ('files', 'loose'):
        with open_file(store) as file:
            print(f'<{number}>', file=file, flush=True)  # a full disk can cut a line, which must not look like another row
            os.fsync(file)
    else:
        cursor_of(store).execute(f'INSERT INTO orders VALUES ({int(number)})')


def read(store):
    if store in ('redis', 'aof'):
        return [int(number) for number in re.findall(r'<(\d+)>', ask_redis(store, 'LRANGE orders 0 999999'))]
    if store == 'etcd':
        return [int(base64.b64decode(row['key'])) for row in ask_etcd('range', key='0', range_end=':').get('kvs', [])]
    if store == 'mongo':
        return [row['_id'] for row in collection().find()]
    if store in ('files', 'loose'):
        with open_file(store) as file:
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
