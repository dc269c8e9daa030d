"""Evaluates an OpenSSL cipher list for the node's TLS 1.2 suites. An unknown keyword selects none of them."""

import re

COMMON = "ALL DEFAULT HIGH TLSv1.2 ECDHE EECDH ECDH kECDHE kEECDH"
SIGNATURES = {"ECDSA": "ECDSA aECDSA", "RSA": "aRSA"}
ENCRYPTIONS = [
    ("AES_128_GCM_SHA256", "AES128-GCM-SHA256", "AES AES128 AESGCM"),
    ("AES_256_GCM_SHA384", "AES256-GCM-SHA384", "AES AES256 AESGCM"),
    ("CHACHA20_POLY1305_SHA256", "CHACHA20-POLY1305", "CHACHA20"),
]
# By IANA's name: OpenSSL's name, and then the other keywords that match.
SUITES = {
    f"TLS_ECDHE_{signature}_WITH_{standard}": f"ECDHE-{signature}-{own} {COMMON} {first} {second}".split()
    for signature, first in SIGNATURES.items()
    for standard, own, second in ENCRYPTIONS
}


def select(text: str) -> set[str]:
    chosen: set[str] = set()
    banned: set[str] = set()
    for operator, rule in re.findall(r"([-+!]?)(@?[^:, @]+)", text):
        if rule.startswith("@") and not re.fullmatch(r"@STRENGTH|@SECLEVEL=[012]", rule):
            return set()
        matching = {name for name, keywords in SUITES.items() if {name, *keywords}.issuperset(rule.split("+"))}
        if operator == "!":
            banned |= matching
        elif operator == "-":
            chosen -= matching
        elif not operator:
            chosen |= matching
    return chosen - banned
