"""Handler mode: short-lived sandboxes without threads, which call the node through the bindings of Spin's SDK."""
