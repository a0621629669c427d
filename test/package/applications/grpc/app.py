"""Without a .proto file, the messages are plain bytes. The first one is the id of the call."""
import os
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc

VERSION = Path('version').read_bytes()


def record(call_id):
    with open('executed', 'ab') as ledger:
        ledger.write(call_id + b'\n')


def version(call_id, context):
    record(call_id)
    return VERSION


def slow(call_id, context):
    record(call_id)
    time.sleep(6)
    return b'slow'


def upload(messages, context):
    record(next(messages))
    return b'%d' % sum(map(len, messages))


def events(call_id, context):
    record(call_id)
    for number in range(6):
        yield b'data: %d\n\n' % number
        time.sleep(1)


methods = {
    'version': grpc.unary_unary_rpc_method_handler(version),
    'slow': grpc.unary_unary_rpc_method_handler(slow),
    'upload': grpc.stream_unary_rpc_method_handler(upload),
    'events': grpc.unary_stream_rpc_method_handler(events),
}
server = grpc.server(ThreadPoolExecutor(32), [grpc.method_handlers_generic_handler('app', methods)])
server.add_insecure_port(f"0.0.0.0:{os.environ['PORT']}")
server.start()
server.wait_for_termination()
