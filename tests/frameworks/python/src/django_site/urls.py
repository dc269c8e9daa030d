import contextlib
import datetime

from django.contrib.auth.models import User
from django.core.management import call_command
from django.db import IntegrityError, transaction
from django.http import HttpResponse
from django.urls import path

JOINED = datetime.datetime(2026, 3, 4, 5, 6, tzinfo=datetime.UTC)


def migrate(_request):
    call_command("migrate", verbosity=0)
    return HttpResponse("migrated")


def add_user(_request, name):
    with transaction.atomic():
        User.objects.create(username=name, date_joined=JOINED)
        with contextlib.suppress(IntegrityError), transaction.atomic():
            User.objects.create(username="undone")
            User.objects.create(username=name)
    return HttpResponse(" ".join(f"{user.username}@{user.date_joined:%F}" for user in User.objects.order_by("id")))


async def count(_request):
    return HttpResponse(f"{await User.objects.filter(date_joined__month=3).acount()} in March")


def fail(_request):
    raise LookupError("in a view")


urlpatterns = [
    path("migrate", migrate),
    path("users/<name>", add_user),
    path("count", count),
    path("fail", fail),
]
