import io
import random
import warnings
import zlib
from collections.abc import Iterator
from typing import Any

from cases import outcome
from PIL import Image, ImageDraw, ImageFilter, ImageFont

Image.MAX_IMAGE_PIXELS = 1 << 20
warnings.simplefilter("ignore")
FORMATS: list[tuple[str, dict[str, Any]]] = [("JPEG", {}), ("JPEG", {"progressive": True}), ("PNG", {"compress_level": 0}), ("GIF", {}), ("WEBP", {"lossless": True})]


def encode(image: Image.Image, kind: str, **options: Any) -> bytes:
    image.save(file := io.BytesIO(), kind, **options)
    return file.getvalue()


def decode(content: bytes) -> object:
    image = Image.open(io.BytesIO(content))
    return image.size, zlib.crc32(image.tobytes())


def rows() -> Iterator[tuple[object, ...]]:
    generator = random.Random(1)
    image = Image.frombytes("RGB", (8, 6), generator.randbytes(144)).resize((64, 48), Image.Resampling.LANCZOS).filter(ImageFilter.GaussianBlur(1))
    yield "compressed", decode(encode(image, "PNG")), Image.open(io.BytesIO(encode(image, "WEBP"))).size
    for kind, options in FORMATS:
        content = encode(image, kind, **options)
        yield kind, decode(content), outcome(decode, content[: len(content) // 2])
        # Encoders of WebP differ between versions.
        for _ in range(0 if kind == "WEBP" else 300):
            corrupt = bytearray(content)
            corrupt[at := generator.randrange(700)] = generator.randrange(256)
            # This is a chunk's length. With 32 bits, reading over 2 GiB raises OverflowError.
            if (kind, at) != ("PNG", 33):
                result = outcome(decode, corrupt)
                # JPEG has no checksum, and the pixels of a damaged block depend on the machine.
                yield kind, at, result[0] if kind == "JPEG" and isinstance(result, tuple) else result
    yield "too wide", outcome(encode, Image.new("L", (70000, 1)), "JPEG")
    # A `longjmp` that left the stack pointer behind would exhaust the stack.
    no_table = encode(image, "JPEG").replace(b"\xff\xc4\x00\x1f\x00", b"\xff\xc4\x00\x1f\x0f")
    yield "repeated", {outcome(decode, no_table) for _ in range(3000)}
    # At this size, FreeType's rasterizer runs out of cells and continues after a `longjmp`.
    for size in (20, 600):
        page = Image.new("L", (1000, 800))
        ImageDraw.Draw(page).text((0, 0), "@", 255, ImageFont.load_default(size))
        yield "text", page.getbbox(), zlib.crc32(page.tobytes())
    yield "font", outcome(ImageFont.truetype, io.BytesIO(bytes(100)))
