# shellcheck shell=bash
# Creates and enters the project of docs/guides/django.md, with the Django that tests/frameworks/python/fetch.sh has fetched.
django_admin=$EUSTON_CACHE/../venv/bin/django-admin
"$django_admin" startproject mysite
cd mysite || exit
echo "django==$("$django_admin" --version)" >requirements.txt
