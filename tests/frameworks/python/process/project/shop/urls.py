"""Keeps the current request in the three ways that Django applications do."""

import asyncio
import random
import threading

from asgiref.local import Local
from asgiref.sync import async_to_sync, sync_to_async
from django.http import HttpRequest, HttpResponse, JsonResponse
from django.templatetags.static import static
from django.urls import path
from django.utils.deprecation import MiddlewareMixin

OF_THREAD, OF_TASK, BY_IDENT = threading.local(), Local(), {}


class Remember(MiddlewareMixin):
    def process_request(self, request: HttpRequest) -> None:
        request.before = getattr(OF_THREAD, "name", getattr(OF_TASK, "name", "unset"))
        OF_THREAD.name = OF_TASK.name = BY_IDENT[threading.get_ident()] = request.GET["name"]


def read(pause: float) -> list[str]:
    if pause < 0.002:
        async_to_sync(asyncio.sleep)(pause)
    return [OF_THREAD.name, OF_TASK.name, BY_IDENT.pop(threading.get_ident())]


async def interleave(request: HttpRequest) -> JsonResponse:
    pause = random.Random(request.GET["name"]).random() / 100
    await asyncio.sleep(pause)
    return JsonResponse({"names": [request.before, OF_TASK.name, *await sync_to_async(read)(pause)], "traces": []})


urlpatterns = [path("interleave", interleave), path("link", lambda request: HttpResponse(static(request.GET["name"])))]
