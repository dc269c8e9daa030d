"""Describes a certificate (RFC 5280) as `getpeercert` does. The node verifies certificates; this only reads them."""

import binascii
from typing import Any

ATTRIBUTES = {
    "2.5.4.3": "commonName",
    "2.5.4.5": "serialNumber",
    "2.5.4.6": "countryName",
    "2.5.4.7": "localityName",
    "2.5.4.8": "stateOrProvinceName",
    "2.5.4.10": "organizationName",
    "2.5.4.11": "organizationalUnitName",
    "2.5.4.97": "organizationIdentifier",
    "1.2.840.113549.1.9.1": "emailAddress",
    "0.9.2342.19200300.100.1.25": "domainComponent",
}
ENCODINGS = {0x0C: "utf-8", 0x1C: "utf-32-be", 0x1E: "utf-16-be"}
NAME_KINDS = {0x81: "email", 0x82: "DNS", 0x86: "URI"}
VERSION, EXTENSIONS, IP_ADDRESS, UTC_TIME = 0xA0, 0xA3, 0x87, 0x17
ALTERNATIVE_NAMES = "2.5.29.17"
MONTHS = "Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec".split()


def split(data: bytes) -> list[tuple[int, bytes, bytes]]:
    """The tag, the content and the whole encoding of each DER value."""
    values, start = [], 0
    while start < len(data):
        tag, length = data[start : start + 2]
        content = start + 2
        if length & 0x80:
            content += length & 0x7F
            length = int.from_bytes(data[start + 2 : content])
        end = content + length
        if end > len(data):
            raise ValueError("the certificate is truncated")
        values.append((tag, data[content:end], data[start:end]))
        start = end
    return values


def contents(data: bytes) -> list[bytes]:
    return [content for _, content, _ in split(data)]


def to_pem(der: bytes) -> str:
    lines = [binascii.b2a_base64(der[start : start + 48]).decode() for start in range(0, len(der), 48)]
    return f"-----BEGIN CERTIFICATE-----\n{''.join(lines)}-----END CERTIFICATE-----\n"


def identifier(data: bytes) -> str:
    numbers, number = [], 0
    for byte in data:
        number = number << 7 | byte & 0x7F
        if byte < 0x80:
            numbers.append(number)
            number = 0
    first = min(numbers[0] // 40, 2)
    return ".".join(map(str, [first, numbers[0] - 40 * first, *numbers[1:]]))


def attribute(data: bytes) -> tuple[str, str]:
    (_, kind, _), (tag, value, _) = split(data)
    return ATTRIBUTES.get(identifier(kind), identifier(kind)), value.decode(ENCODINGS.get(tag, "latin-1"), "replace")


def date(tag: int, data: bytes) -> str:
    text = data.decode("ascii")
    if tag == UTC_TIME:
        text = ("19" if text >= "50" else "20") + text
    return f"{MONTHS[int(text[4:6]) - 1]} {int(text[6:8]):2} {text[8:10]}:{text[10:12]}:{text[12:14]} {text[:4]} GMT"


def alternative_name(tag: int, data: bytes) -> tuple[str, str]:
    if tag != IP_ADDRESS:
        return (NAME_KINDS[tag], data.decode("latin-1")) if tag in NAME_KINDS else ("othername", "<unsupported>")
    groups = (f"{int.from_bytes(data[start : start + 2]):X}" for start in range(0, len(data), 2))
    return "IP Address", ".".join(map(str, data)) if len(data) == 4 else ":".join(groups)


def describe(der: bytes) -> dict[str, Any]:
    """Raises ValueError if the certificate is malformed."""
    try:
        fields = split(contents(contents(der)[0])[0])
        version = fields.pop(0)[1][-1] + 1 if fields[0][0] == VERSION else 1
        serial, _, issuer, validity, subject = (content for _, content, _ in fields[:5])
        result: dict[str, Any] = {"version": version, "serialNumber": (serial.lstrip(b"\0") or b"\0").hex().upper()}
        for key, name in (("subject", subject), ("issuer", issuer)):
            result[key] = tuple(tuple(map(attribute, contents(part))) for part in contents(name))
        result["notBefore"], result["notAfter"] = (date(tag, content) for tag, content, _ in split(validity))
        for extension in map(contents, contents(contents(fields[-1][1])[0]) if fields[-1][0] == EXTENSIONS else []):
            if identifier(extension[0]) == ALTERNATIVE_NAMES:
                result["subjectAltName"] = tuple(alternative_name(tag, content) for tag, content, _ in split(contents(extension[-1])[0]))
    except IndexError:
        raise ValueError("the certificate is malformed") from None
    return result
