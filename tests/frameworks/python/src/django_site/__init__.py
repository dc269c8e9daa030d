import os

from django.conf import settings
from django.core.asgi import get_asgi_application
from django.core.wsgi import get_wsgi_application

settings.configure(
    ALLOWED_HOSTS=["*"],
    DATABASES={"default": {"ENGINE": "euston.django"}},
    INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes"],
    MIDDLEWARE=["django.middleware.common.CommonMiddleware"],
    ROOT_URLCONF="django_site.urls",
    SECRET_KEY=os.environ.get("SECRET_KEY", "development"),
    TIME_ZONE="UTC",
)
asgi, wsgi = get_asgi_application(), get_wsgi_application()
