import sys

ALLOWED_HOSTS = ["*"]
DATABASES = {"default": {"ENGINE": "euston.django" if sys.platform == "wasi" else "django.db.backends.sqlite3", "NAME": ":memory:"}}
INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes"]
MIDDLEWARE = ["shop.urls.Remember"]
PASSWORD_HASHERS = ["django.contrib.auth.hashers.MD5PasswordHasher"]
ROOT_URLCONF = "shop.urls"
SECRET_KEY = "for tests"
