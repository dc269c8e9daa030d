"""Calls to the node, through the bindings that componentize-py generates for Spin's SDK."""
