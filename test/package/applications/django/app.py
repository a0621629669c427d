import time
from pathlib import Path

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse, StreamingHttpResponse
from django.urls import path

VERSION = Path('version').read_text()


def events():
    for number in range(6):
        yield f'data: {number}\n\n'
        time.sleep(1)


def view(request, page=''):
    request.get_host()  # checks ALLOWED_HOSTS
    with open('executed', 'a') as ledger:
        ledger.write(f"{request.GET.get('id')}\n")
    if page == 'slow':
        time.sleep(6)
        return HttpResponse('slow')
    if page == 'upload':
        return HttpResponse(len(request.read()))
    if page == 'events':
        return StreamingHttpResponse(events(), content_type='text/event-stream')
    return HttpResponse(VERSION)


urlpatterns = [path('', view), path('<page>', view)]
settings.configure(ROOT_URLCONF=__name__, SECRET_KEY='test', ALLOWED_HOSTS=['10.0.0.1'])
application = get_wsgi_application()
