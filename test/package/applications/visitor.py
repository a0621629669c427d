"""python3 visitor.py http|grpc always|once COMMAND…

Keeps slow pages, uploads and streams open while COMMAND deploys version 2. With `once`, they begin only before COMMAND.
Writes the id of each request to the file `sent`. Fails if a response is missing or is not whole.
"""
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import count
from urllib.request import Request, urlopen

import grpc

protocol, when, *command = sys.argv[1:]
PIECES = [bytes(100_000)] * 30
ANSWERS = {
    'version': [b'1', b'2'],
    'slow': [b'slow'],
    'upload': [b'3000000'],
    'events': [b''.join(b'data: %d\n\n' % number for number in range(6))],
}
channel = grpc.insecure_channel('10.0.0.1:80', [('grpc.enable_retries', 0)])


def slowly(pieces):
    for piece in pieces:
        yield piece
        time.sleep(0.2)


def ask_http(page, request_id):
    request = Request(f"http://10.0.0.1/{'' if page == 'version' else page}?id={request_id}")
    if page == 'upload':
        request.data = slowly(PIECES)
        request.headers = {'Content-length': '3000000', 'Content-type': 'application/octet-stream'}
    return urlopen(request, timeout=60).read()


def ask_grpc(page, request_id):
    method, message = f'/app/{page}', request_id.encode()
    if page == 'upload':
        return channel.stream_unary(method)(slowly([message, *PIECES]), timeout=60)
    if page == 'events':
        return b''.join(channel.unary_stream(method)(message, timeout=60))
    return channel.unary_unary(method)(message, timeout=60)


ask = {'http': ask_http, 'grpc': ask_grpc}[protocol]
threads, requests = ThreadPoolExecutor(500), []


def begin(page):
    request_id = f'visitor-{page}-{len(requests)}'
    requests.append((page, request_id, threads.submit(ask, page, request_id)))


# Each slow request takes 6 s, so four of each kind are open when the deploy begins.
deploy = None
for tick in count():
    if tick == 100:
        deploy = subprocess.Popen(command)
    if deploy and deploy.poll() is not None:
        break
    if tick % 30 == 0 and (when == 'always' or not deploy):
        for page in ['slow', 'upload', 'events']:
            begin(page)
    begin('version')
    time.sleep(0.05)

failures = []
for page, request_id, answer in requests:
    if answer.exception() or answer.result() not in ANSWERS[page]:
        failures.append(f'{request_id}: {answer.exception() or answer.result()}')
with open('sent', 'w') as sent:
    sent.writelines(f'{request_id}\n' for _, request_id, _ in requests)
versions = {ask('version', 'afterwards').decode() for _ in range(20)}
counts = ', '.join(f'{sum(page == request[0] for request in requests)} {page}' for page in ANSWERS)
print(*failures[:20], f'visitor: {counts}; {len(failures)} lost; afterwards version {", ".join(versions)}', sep='\n')
sys.exit(1 if failures or deploy.returncode or versions != {'2'} else 0)
