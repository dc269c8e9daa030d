"""Process mode: one sandbox runs the project from the start of its container to the end, and pulls its requests from the node."""
