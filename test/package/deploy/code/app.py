"""Answers as test/harness/shop-app.cjs does, but with Django, and each request asks PostgreSQL."""
import os
import sys
import time
from pathlib import Path

from django.conf import settings
from django.core.management import execute_from_command_line
from django.core.wsgi import get_wsgi_application
from django.db import connection
from django.http import HttpResponse, JsonResponse
from django.urls import re_path

VERSION = Path('version').read_text().strip()
DATABASE = {'ENGINE': 'django.db.backends.postgresql', 'HOST': '10.0.0.2', 'NAME': 'postgres', 'USER': 'postgres', 'CONN_MAX_AGE': None}


def view(request):
    request.get_host()  # checks ALLOWED_HOSTS
    if request.method == 'POST':
        Path('/mnt/ledger').write_text(f"{request.GET['id']}\n")
    if request.path.startswith('/assets/'):
        return HttpResponse(status=200 if Path(request.path[1:]).exists() else 404)
    connection.cursor().execute('SELECT count(*) FROM django_session')  # the migration makes this table
    status = 500 if 'errors' in VERSION and request.path != '/up' else 200
    return JsonResponse({'version': VERSION, 'secret': os.environ['SECRET']}, status=status)


urlpatterns = [re_path('', view)]
settings.configure(
    ROOT_URLCONF=__name__,
    SECRET_KEY=os.environ['SECRET'],
    ALLOWED_HOSTS=['code.example.org'],
    INSTALLED_APPS=['django.contrib.sessions'],
    DATABASES={'default': DATABASE},
)
application = get_wsgi_application()

if __name__ != '__main__':
    assert 'crash' not in VERSION, 'this version does not start'
elif sys.argv[1] == 'work':
    print(f'working as {VERSION}', flush=True)
    while True:
        execute_from_command_line(['', 'clearsessions'])
        time.sleep(1)
else:
    execute_from_command_line()
