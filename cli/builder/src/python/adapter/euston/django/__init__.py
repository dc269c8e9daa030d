"""A database backend for Django: `"ENGINE": "euston.django"`."""
