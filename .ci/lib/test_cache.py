"""The cache, with a small Cargo project."""

import json
import os
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from slowest import times

BUILD = "cargo run --offline"


class CacheTest(unittest.TestCase):
    def setUp(self):
        directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.source, self.cache = directory / "source", directory / "cache"
        self.checkout = self.cache / "checkout"
        subprocess.run(["git", "init", "--quiet", self.source], check=True)
        (self.source / "src").mkdir()
        (self.source / ".gitignore").write_text("/target\nignored\n")
        (self.source / "Cargo.toml").write_text('[package]\nname = "sample"\nedition = "2024"\n')
        self.program('println!("first")')
        subprocess.run(["git", "add", "."], cwd=self.source, check=True)

    def program(self, body):
        file = self.source / "src/main.rs"
        file.write_text(f"fn main() {{ {body} }}")
        # As in a clone that is older than the last build.
        os.utime(file, (1, 1))

    def start(self, script):
        command = [sys.executable, "-B", Path(__file__).resolve().with_name("cache.py"), self.cache, "sh", "-ec", script]
        env = os.environ | {"EUSTON_CI_SYSTEM": "one", "CARGO_TARGET_DIR": "target"}
        process = subprocess.Popen(command, cwd=self.source, env=env, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        self.addCleanup(self.enterContext(process).terminate)
        return process

    def check(self, script, status=0):
        process = self.start(script)
        output = process.communicate(timeout=120)[0]
        self.assertEqual(process.returncode, status, output)
        return output

    def test_another_clone_compiles_only_after_a_change(self):
        self.assertIn("Compiling", self.check(BUILD))
        self.source = shutil.copytree(self.source, self.source.with_name("clone"), copy_function=shutil.copy)
        self.assertNotIn("Compiling", self.check(BUILD))
        self.program('println!("other")')
        self.assertIn("\nother\n", self.check(BUILD))
        self.program("broken")
        self.check(BUILD, 101)
        self.program('println!("first")')
        self.assertIn("\nfirst\n", self.check(BUILD))

    def test_the_checkout_has_exactly_the_working_tree(self):
        self.check("touch leftover ignored; echo damaged >Cargo.toml; echo >.git/HEAD; mkdir -p wasm-examples/target wasm-examples/dist")
        (self.source / "src/main.rs").rename(self.source / "untracked")
        (self.source / "ignored").touch()
        self.assertIn("\nCargo.toml\nuntracked\nwasm-examples\ntarget\n[package]", self.check("ls; ls wasm-examples; cat Cargo.toml"))

    def test_a_damaged_build_is_made_again(self):
        self.check(BUILD)
        binary = self.checkout / "target/debug/sample"
        before = binary.stat()
        binary.write_bytes(binary.read_bytes().replace(b"first\n", b"wrong\n"))
        os.utime(binary, ns=(before.st_atime_ns, before.st_mtime_ns))
        self.assertIn("\nfirst\n", self.check(BUILD))
        self.assertNotIn("Compiling", self.check(BUILD))

    def test_only_damaged_tools_are_removed(self):
        self.check("mkdir -p target/tools; cd target/tools; for tool in a b c d intact; do mkdir $tool; touch $tool/1 $tool/2; done")
        subprocess.run("rm a/1; echo >b/1; touch c/3; chmod +x d/1", shell=True, cwd=self.checkout / "target/tools", check=True)
        self.check('test "$(ls target/tools)" = intact')

    def test_nothing_is_kept_without_a_valid_record(self):
        script, file = "test ! -e target; mkdir target; touch target/file", self.cache / "record.json"
        self.check(script)
        for change in {"system": "two"}, {"time": 1e12}, {"bytes": 1 << 40}, {"checksums": 1}, None:
            file.write_text(json.dumps(json.loads(file.read_text()) | change) if change else "{")
            self.assertIn("Starting with an empty cache", self.check(script))

    def test_a_second_run_waits_and_gets_the_builds_of_an_interrupted_one(self):
        first = self.start("mkdir target; touch target/file; echo started; sleep 120")
        self.assertIn("started\n", first.stdout)
        second = self.start("test -e target/file")
        self.assertIn("Waiting for another run", second.stdout.readline())
        first.terminate()
        self.assertEqual((first.wait(60), second.wait(60)), (143, 0))

    def test_a_directory_with_other_files_is_refused(self):
        (self.cache / "cargo").mkdir(parents=True)
        self.assertIn("neither empty nor a cache", self.check("true", 1))
        self.assertEqual(os.listdir(self.cache), ["cargo"])


class SlowestTest(unittest.TestCase):
    def test_times_of_all_harnesses_are_read(self):
        output = [
            "--- store/unit:",
            "test a - should panic ... ok <1.500s>",
            "--- euston/journeys started",
            "test b took <2.000s>",
            "        SLOW [>120.000s] (───) euston::e2e c",
            "        \x1b[32;1mPASS\x1b[0m [ 130.250s] (  7/412) euston::e2e c",
        ]
        self.assertEqual(times(output), {"store/unit a": 1.5, "euston/journeys b": 2, "euston::e2e c": 130.25})
