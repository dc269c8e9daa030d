"""Builds the project in the working directory into .euston/build.

build.py --prepare FILE[:ATTRIBUTE]          does all that may write into the project, before the CLI lists its files
build.py FILE[:ATTRIBUTE]                    builds with the files of .euston/files.json
build.py --fetch                             only fills the cache, for later builds without a network
build.py --check                             only reports on the packages, for `euston init`
build.py --wheels DIRECTORY [REQUIREMENT...] only writes the wheels of the native packages
"""

import sys

if sys.version_info < (3, 9):  # noqa: UP036
    sys.exit("error: the build needs Python 3.9 or later as `python3`")
sys.dont_write_bytecode = True

from euston_build.main import main  # noqa: E402

sys.exit(main(sys.argv[1:]))
