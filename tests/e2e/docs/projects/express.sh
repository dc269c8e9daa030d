# shellcheck shell=bash
# Creates and enters the project of docs/guides/express.md. npm's cache has its packages, because tests/frameworks/node/app uses them.
cp -R "$(dirname "${BASH_SOURCE[0]}")/express" shop
cd shop || exit
