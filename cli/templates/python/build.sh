#!/bin/sh
# Builds app.wasm. Installs the packages first, if requirements.txt has changed.
set -eu

if ! cmp -s requirements.txt .venv/requirements.txt; then
    python3 -m venv .venv
    .venv/bin/pip install --quiet --disable-pip-version-check --requirement requirements.txt
    cp requirements.txt .venv/
fi
VIRTUAL_ENV=.venv .venv/bin/componentize-py --quiet --world spin:up/http-trigger@4.1.0 \
    componentize --python-path src --output app.wasm app
