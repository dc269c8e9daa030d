"""Builds WASI wheels of native packages from the data in recipes/."""
