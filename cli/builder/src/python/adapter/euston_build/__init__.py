"""The build, which runs on the developer's Python (3.9 or later)."""
