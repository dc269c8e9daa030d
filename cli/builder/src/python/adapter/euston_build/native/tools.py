"""The locked C compiler and code generators, which are installed when a recipe first needs them."""

from __future__ import annotations

import hashlib
import os
import shlex
import sys
import sysconfig
from pathlib import Path

from ..system import ADAPTER, cache, cached, run, say, temporary_directory
from ..toolchain import install_locked

LOCK = ADAPTER / "locks" / "compilers.txt"
TARGET = "wasm32-wasip2"
JOBS = os.cpu_count() or 1
# Zig has the headers of wasi-libc. The library and its emulations are those that componentize-py links.
HEADERS = ["include", "libc/include/wasm-wasi-musl", "libc/include/generic-musl"]
FLAGS = [f"--target={TARGET}", "-nostdinc", "-fPIC", "-O2", "-DNDEBUG", "-D__wasilibc_use_wasip2"]
FLAGS += [f"-D_WASI_EMULATED_{name}" for name in ("SIGNAL", "PROCESS_CLOCKS", "MMAN", "GETPID")]
# How wasi-sdk configured the libc++ that componentize-py links. Zig has its headers, but passes these settings as options.
LIBCXX = """
    ABI_VERSION=2 ABI_NAMESPACE=__2 HAS_THREADS=1 HAS_THREAD_API_PTHREAD=1 HAS_MONOTONIC_CLOCK=1 HAS_MUSL_LIBC=1 HAS_FILESYSTEM=1
    HAS_RANDOM_DEVICE=1 HAS_LOCALIZATION=1 HAS_UNICODE=1 HAS_WIDE_CHARACTERS=1 PSTL_BACKEND_SERIAL
    HARDENING_MODE=_LIBCPP_HARDENING_MODE_NONE ASSERTION_SEMANTIC_DEFAULT=_LIBCPP_ASSERTION_SEMANTIC_IGNORE
""".split()
# A shared library that imports CPython and libc, which componentize-py links to it.
LINK = "--shared --experimental-pic --unresolved-symbols=import-dynamic --strip-debug -Bsymbolic --no-export-dynamic".split()


def directory() -> Path:
    """Has the programs `cc`, `ar` and `ld`, and the Python packages of the lock."""
    pins = " ".join([LOCK.read_text(), *FLAGS, sysconfig.get_config_var("SOABI"), os.uname().machine])
    return cached(f"compilers-{hashlib.sha256(pins.encode()).hexdigest()[:12]}", install)


def install(target: Path) -> None:
    say("Installing the C compiler (once)")
    install_locked({target: LOCK})
    headers = " ".join(f'-isystem "$zig/lib/{path}"' for path in HEADERS)
    for name, arguments in {"cc": f"clang {shlex.join(FLAGS)} {headers}", "ar": "ar", "ld": "wasm-ld"}.items():
        (target / name).write_text(f'#!/bin/sh\nzig=${{0%/*}}/ziglang\nexec "$zig/zig" {arguments} "$@"\n')
        (target / name).chmod(0o755)


def zig_caches() -> dict[str, str]:
    """The variables for a command of Zig that compiles a libc."""
    return dict.fromkeys(["ZIG_GLOBAL_CACHE_DIR", "ZIG_LOCAL_CACHE_DIR"], str(cache() / "zig"))


def cxx_flags() -> list[str]:
    """What `cc` also needs for C++. It accepts `try`, but generates no code that catches."""
    includes = [f"-I{directory()}/ziglang/lib/{name}/include" for name in ("libcxx", "libcxxabi")]
    return [*includes, "-fignore-exceptions", *(f"-D_LIBCPP_{setting}" for setting in LIBCXX)]


def builtins() -> Path:
    """The functions that the compiler calls for 128-bit numbers, which libc does not export."""
    zig = directory() / "ziglang"

    def fill(target: Path) -> None:
        options = "build-lib -target wasm32-wasi -mcpu generic -fPIC -OReleaseFast -fstrip -fno-builtin -fno-compiler-rt".split()
        with temporary_directory() as work:
            env = {"ZIG_GLOBAL_CACHE_DIR": work, "ZIG_LOCAL_CACHE_DIR": work}
            run("cannot compile compiler-rt", [zig / "zig", *options, zig / "lib" / "compiler_rt.zig"], env, target)

    return cached(f"libraries/{directory().name}", fill) / "libcompiler_rt.a"


def placeholders() -> dict[str, str]:
    return {"cc": str(directory() / "cc"), "ar": str(directory() / "ar"), "python": sys.executable, "jobs": str(JOBS)}
