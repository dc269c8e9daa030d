#!/bin/sh
# Fetches moto, whose S3 and EC2 servers the backup and cloud tests run against.
#
#   tests/fetch-s3.sh [DIR]       DIR: default target/tools/s3
#
# Leaves a Python virtual environment in DIR. Does nothing if the right version is there.
set -eu

version=5.1.10
root=$(CDPATH='' cd -- "$(dirname -- "$0")/.." && pwd)
dir=${1:-$root/target/tools/s3}

installed() {
    "$dir/bin/python" -c "import flask, flask_cors, moto, sys
sys.exit(moto.__version__ != '$version')" 2>/dev/null
}

installed && exit 0
rm -rf "$dir"
# The extra "server" would add the dependencies of all other services.
"$root/tests/fetch-pypi.sh" "$dir" "moto[s3]==$version" flask flask-cors
installed
