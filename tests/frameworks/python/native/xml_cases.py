import gzip
import io
import tempfile
from collections.abc import Iterator
from pathlib import Path

from cases import outcome
from lxml import etree, html, isoschematron, objectify
from lxml.builder import E

DOCUMENT = '<shop xmlns:x="urn:x"><item x:id="2" price="1.5">Café</item><!-- c --><item price="10">Tea &amp; €</item></shop>'
STYLE = """<xsl:stylesheet version="1.0" xmlns:xsl="http://www.w3.org/1999/XSL/Transform" xmlns:str="http://exslt.org/strings" xmlns:own="urn:own">
<xsl:output method="text"/><xsl:template match="/"><xsl:for-each select="//item"><xsl:sort select="@price" data-type="number" order="descending"/>
<xsl:value-of select="concat(own:upper(string(.)), str:padding(3, '-'), format-number(@price, '0.00'))"/></xsl:for-each></xsl:template></xsl:stylesheet>"""
SCHEMA = '<schema xmlns="http://www.w3.org/2001/XMLSchema"><element name="n" type="long"/></schema>'
RULES = '<schema xmlns="http://purl.oclc.org/dsdl/schematron"><pattern><rule context="item"><assert test="@price > 2">cheap</assert></rule></pattern></schema>'


def rows() -> Iterator[tuple[object, ...]]:
    root = etree.fromstring(DOCUMENT)
    yield etree.tostring(root, pretty_print=True), etree.tostring(root, method="c14n"), etree.tostring(E.a(E.b("é"), c="d"))
    yield root.xpath("sum(//@price)"), root.xpath("//*[@x:id]/text()", namespaces={"x": "urn:x"}), root.findtext("item[2]"), outcome(root.xpath, "//[")
    for encoding in ("utf-16", "iso-8859-15", "windows-1252", "koi8-r", "shift_jis"):
        yield encoding, list(etree.fromstring(etree.tostring(E.a(E.b("é€"), "я日本😀"), encoding=encoding)).itertext())
    yield str(etree.XSLT(etree.XML(STYLE), extensions={("urn:own", "upper"): lambda _context, text: text.upper()})(root)),
    schema = etree.XMLSchema(etree.XML(SCHEMA))
    yield schema(etree.XML(f"<n>{2**40}</n>")), schema(etree.XML("<n>x</n>")), schema.error_log[0].message
    yield etree.DTD(io.StringIO("<!ELEMENT a EMPTY>"))(root), isoschematron.Schematron(etree.XML(RULES))(root)
    yield outcome(etree.fromstring, "<a><b></a>"), outcome(etree.fromstring, "<a>" * 5000), outcome(etree.parse, "missing.xml")
    page = html.fromstring("<p class=a>one<br>&eacute;<a href=b>two")
    page.make_links_absolute("https://example.org/")
    yield html.tostring(page), page.text_content()
    shop = objectify.fromstring("<shop><n>4</n><n>2.5</n></shop>")
    shop.open = True
    yield shop.n[0] + shop.n[1], objectify.dump(shop)
    with tempfile.TemporaryDirectory() as directory:
        plain, packed = Path(directory, "a.xml"), Path(directory, "a.xml.gz")
        root.getroottree().write(plain)
        root.getroottree().write(str(packed), compression=9)
        # More files than a process may have open.
        yield {len(etree.parse(plain).getroot()) for _ in range(9000)}, gzip.decompress(packed.read_bytes()) == plain.read_bytes()
        yield [(event, element.tag) for event, element in etree.iterparse(plain, ("start", "end"))]
