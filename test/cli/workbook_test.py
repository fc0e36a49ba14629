"""How queen send reads workbooks."""
# tier: more
import gzip
import io
import os
import random
import struct
import venv
import zipfile
from unittest import mock
from xml.sax.saxutils import escape, quoteattr

from harness import contains, equal, test
from reading import FOLDER, fails, lines, main, messages, notes, run

ROWS = [["id", "name"], [1, "Ann"], [2, "Bob"]]
OOXML = "http://schemas.openxmlformats.org"
MAIN, RELATIONS = f'xmlns="{OOXML}/spreadsheetml/2006/main"', f"{OOXML}/officeDocument/2006/relationships"
SPREADSHEET = "application/vnd.openxmlformats-officedocument.spreadsheetml"
ODF = " ".join(f'xmlns:{prefix}="urn:oasis:names:tc:opendocument:xmlns:{name}:1.0"'
               for prefix, name in zip("otxs", ("office", "table", "text", "style")))


def archive(parts):
    with zipfile.ZipFile(data := io.BytesIO(), "w") as file:
        for name, text in parts.items():
            file.writestr(zipfile.ZipInfo(name), text)
    return data.getvalue()


def xlsx_parts(sheets, settings=""):
    """A cell is None, a number, text, XML, or a number with a format. Sheets and rows called "hidden" are hidden."""
    strings, formats = [], [0]

    def cell(value, place):
        if isinstance(value, tuple):
            formats.append(value[1])
            return f'<c r="{place}" s="{len(formats) - 1}"><v>{value[0]}</v></c>'
        if not isinstance(value, str):
            return "" if value is None else f'<c r="{place}"><v>{value}</v></c>'
        if value.startswith("<c"):
            return value
        strings.append(value if value.startswith("<r>") else f"<t>{escape(value)}</t>")
        return f'<c r="{place}" t="s"><v>{len(strings) - 1}</v></c>'

    def relations(targets):
        return f'<Relationships xmlns="{OOXML}/package/2006/relationships">%s</Relationships>' % "".join(
            f'<Relationship Id="r{n}" Type="{RELATIONS}/{kind}" Target="{part}"/>'
            for n, (kind, part) in enumerate(targets))

    parts = {f"xl/sheet{n}.xml": f"<worksheet {MAIN}><sheetData>%s</sheetData></worksheet>" % "".join(
        f'<row r="{r}" hidden="{int("hidden" in row)}">'
        + "".join(cell(value, f"{chr(65 + c)}{r}") for c, value in enumerate(row)) + "</row>"
        for r, row in enumerate(rows, 1) if row) for n, rows in enumerate(sheets.values())}
    return {
        **parts,
        "[Content_Types].xml": f'<Types xmlns="{OOXML}/package/2006/content-types">%s</Types>' % "".join(
            f'<Override PartName="/xl/{part}.xml" ContentType="{SPREADSHEET}.{kind}+xml"/>'
            for part, kind in (("workbook", "sheet.main"), ("strings", "sharedStrings"))),
        "_rels/.rels": relations([("officeDocument", "xl/workbook.xml")]),
        "xl/_rels/workbook.xml.rels": relations([*(("worksheet", "/" + part) for part in parts),
                                                 ("styles", "styles.xml"), ("sharedStrings", "strings.xml")]),
        "xl/workbook.xml": f'<workbook {MAIN} xmlns:r="{RELATIONS}">{settings}<sheets>%s</sheets></workbook>' % "".join(
            f'<sheet name="{name}" sheetId="{n + 1}" r:id="r{n}" state="{name if name == "hidden" else "visible"}"/>'
            for n, name in enumerate(sheets)),
        "xl/styles.xml": f"<styleSheet {MAIN}><numFmts>%s</numFmts><cellXfs>%s</cellXfs>" % (
            "".join(f'<numFmt numFmtId="{164 + n}" formatCode={quoteattr(code)}/>'
                    for n, code in enumerate(formats) if isinstance(code, str)),
            "".join(f'<xf numFmtId="{164 + n if isinstance(code, str) else code}"/>' for n, code in enumerate(formats))
        ) + "</styleSheet>",
        "xl/strings.xml": f"<sst {MAIN}>%s</sst>" % "".join(f"<si>{text}</si>" for text in strings)}


def xlsx(rows, settings=""):
    return archive(xlsx_parts({"Orders": rows}, settings))


def ods(sheets):
    """As xlsx_parts, but a tuple has a cell's attributes and its content."""
    def cell(value):
        if isinstance(value, tuple):
            return "<t:table-cell %s>%s</t:table-cell>" % value
        if isinstance(value, str):
            return cell(('o:value-type="string"', f"<x:p>{escape(value)}</x:p>"))
        return cell(("", "") if value is None else typed("float", value, value))

    return archive({"content.xml": (
        f'<o:document-content {ODF} xmlns:c="c"><s:style s:name="hidden">'
        '<s:table-properties t:display="false"/></s:style><o:spreadsheet>%s</o:spreadsheet></o:document-content>'
    ) % "".join(f'<t:table t:name="{name}" t:style-name="{name}">' + "".join(
        f'<t:table-row t:visibility="{"filter" if "hidden" in row else "visible"}" '
        f't:number-rows-repeated="{2 if "twice" in row else 1 if row != [None] else 1000000}">'
        + "".join(map(cell, row)) + '<t:table-cell t:number-columns-repeated="16000"/></t:table-row>'
        for row in [*rows, [None]]) + "</t:table>" for name, rows in sheets.items())})


def typed(kind, value, shown):
    attribute = f"{kind}-value" if kind in ("date", "time", "boolean") else "value"
    return f'o:value-type="{kind}" o:{attribute}="{value}"', f"<x:p>{shown}</x:p>"


def both(sheets):
    return archive(xlsx_parts(sheets)), ods(sheets)


def check_values(expected, write=xlsx):
    data = write([["id", "value"], *enumerate(expected)])
    equal([row["value"] for row in messages("-", data)], list(expected.values()))


@test
def like_csv():
    """a sheet gives the messages, lines and questions of its CSV, also from a pipe"""
    for rows, status in ((ROWS, 0), ([["Sales of May"], [], *ROWS, [], [3], [None, "Zoë & <b>"]], 0),
                         ([[], *([None, *row] for row in ROWS)], 0), ([*ROWS, [3, "Cy", None, "late"]], 0),
                         (ROWS[1:], 1), ([*ROWS, ["Total", 3]], 1)):
        width = max(map(len, rows))
        text = "".join(",".join(str(cell or "") for cell in (row + [None] * width)[:width]) + "\n" for row in rows)
        expected = run("-", text, "--input=csv", status=status)
        for data in both({"Orders": rows}):
            for name, content in (("a.xlsx", data), ("a.gz", gzip.compress(data)), ("-", data)):
                got = run(name, content, status=status)
                equal(got.stdout, expected.stdout)
            equal(got.stderr.splitlines()[1 - status:], expected.stderr.splitlines()[1 - status:])
    equal(lines("-", xlsx(ROWS[1:]), "--header-line=0", "--input=xlsx", key="2"), [1, 2])
    equal(messages("-", xlsx([ROWS[0], *([n, f"{n:100}"] for n in range(3000))])),
          [{"id": str(n), "name": f"{n:100}"} for n in range(3000)])


@test
def without_openpyxl():
    """the error says what to install"""
    venv.create(FOLDER.name + "/bare")
    for python in ("/absent", "/bare/bin/python"):
        with mock.patch.dict(os.environ, QUEEN_PYTHON=FOLDER.name + python):
            fails(["Install python3-openpyxl", "QUEEN_PYTHON"], "a.xlsx", xlsx(ROWS))


@test
def dates():
    """dates and times are written in ISO 8601, whatever their format and epoch"""
    check_values({
        (46085, 14): "2026-03-04", (46085, 22): "2026-03-04T00:00:00", (46085.5, 14): "2026-03-04T12:00:00",
        (46085, "DD\\.MM\\.YY"): "2026-03-04", (46085, '[$-411]yyyy"年"m"月";@'): "2026-03-04",
        (46085, "mmm"): "2026-03-04", (46085, 31): "2026-03-04", (46085.99999999999, 22): "2026-03-05T00:00:00",
        (0.395833333333333, "h:mm AM/PM"): "09:30:00", (0, 20): "00:00:00", (1.5, "[h]:mm"): "36:00:00",
        (400, 46): "9600:00:00", (1.5 / 86400, "mm:ss.0"): "00:00:01.500", (59, 14): "1900-02-28",
        (61, 14): "1900-03-01", (2958465, 14): "9999-12-31", '<c t="d"><v>2026-03-04T00:00:00</v></c>': "2026-03-04",
        (46085.5, "yyyy-mm-ddThh:mm:ss+00:00"): "2026-03-04T12:00:00", (46085, '[=0]"";yyyy-mm-dd'): "2026-03-04",
        (3, '0 "days"'): "3", (3, "[Red]General"): "3", (3, "0.00 USD"): "3", (3, "0\\h"): "3"})
    check_values({(44623, 14): "2026-03-04", (0, 14): "1904-01-01", (-0.5, 46): "-12:00:00"},
                 lambda rows: xlsx(rows, '<workbookPr date1904="1"/>'))


@test
def values():
    """ids keep their digits and zeros, and formulas give their saved results"""
    check_values({
        123456789012345: "123456789012345", 1234567890123456789: "1234567890123456789", "007": "007",
        ("1.23456789012E+11", 11): "123456789012", 0.1 + 0.2: "0.3", -1.5e-7: "-0.00000015", 2e18: "2" + "0" * 18,
        (1234.5, '"$"#,##0.00'): "1234.5", (0.12, 9): "0.12", (123, "00000"): "00123", (123456, "0000"): "123456",
        (123, '"ID-"000\\-00'): "ID-001-23", '<c t="b"><v>1</v></c>': "TRUE", '<c t="b"><v>0</v></c>': "FALSE",
        (612, '0#" "##'): "06 12", (171, '"0"0'): "0171", (171, "\\0General"): "0171", (1.5, "0.##"): "1.5",
        (1234, "[<=99999]00000;00000-0000"): "01234", (12345678, "[<=99999]00000;00000-0000"): "01234-5678",
        "<c><f>SUM(A$2:A3)</f><v>1</v></c>": "1", "<c><f>SUM(May!B2:B3)</f><v>1</v></c>": "1",
        "<c><f>1-1</f><v>0</v></c>": "0", '<c t="str"><f>A1</f><v>id</v></c>': "id", '<c t="str"><f/><v/></c>': "",
        '<c t="inlineStr"><is><t> a </t></is></c>': " a ", "#N/A": "#N/A",
        '<r><t>東</t></r> <r><t>京</t></r><rPh sb="0" eb="2"><t>トウキョウ</t></rPh>': "東京",
        "a_x000D_\nb_x005F_x0041_ _xD83D__xDE00_ _x12": "a\r\nb_x0041_ 😀 _x12",
        "ax005F_b _x005F_x000D_": "ax005F_b _x000D_"})


@test
def open_document():
    """ods has the same values, and repeats rows and cells"""
    check_values({
        typed("date", "2026-03-04", "4.3.26"): "2026-03-04", typed("time", "PT36H00M00.5S", "36:00"): "36:00:00.500",
        typed("date", "2026-03-04T09:30:00", "4.3.26"): "2026-03-04T09:30:00", typed("boolean", "true", "WAHR"): "TRUE",
        typed("float", 123, "00123"): "00123", typed("currency", 1234.5, "1.234,50 €"): "1234.5",
        typed("float", 46085, "04.03.26"): "2026-03-04", typed("float", 46085, "46,085.00 EUR"): "46085",
        typed("float", 46085.5, "4 Mar 2026 12:00"): "2026-03-04T12:00:00",
        typed("time", "PT03H25M42.857142857S", "03:25"): "03:25:42.857", typed("float", 12, "00012 "): "00012",
        typed("date", "2026-03-04", "4.3.26 00:00"): "2026-03-04T00:00:00",
        typed("float", 0, "0,00"): "0", typed("float", 0, "-"): "0", typed("percentage", 0.12, "12%"): "0.12",
        typed("time", "PT1106049H30M00S", "09:30"): "2026-03-04T09:30:00", typed("float", 1234, "1.234,-"): "1234",
        typed("time", "PT9600H00M00S", "9600:00"): "9600:00:00", typed("float", 1234567, "012.345-67"): "012.345-67",
        ("", '<o:annotation><x:p>why?</x:p></o:annotation><x:p>a<x:s x:c="2"/><x:a>b</x:a></x:p><x:p>c</x:p>'):
            "a  b\nc"}, lambda rows: ods({"Orders": rows}))
    data = ods({"Orders": [ROWS[0], [1, "twice"], [('t:number-columns-repeated="2"', "<x:p>5</x:p>")]]})
    equal(messages("a.ods", data), [{"id": "1", "name": "twice"}] * 2 + [{"id": "5", "name": "5"}])
    equal(lines("a.ods", data), [2, 3, 4])


@test
def doubtful_cells():
    """errors, missing results, rounded ids, totals and hidden rows are refused until they are accepted"""
    def in_xlsx(cell):
        return xlsx([*ROWS, [3, cell]], '<calcPr fullCalcOnLoad="1"/>')

    def in_ods(cell):
        return ods({"Orders": [*ROWS, [3, cell]]})

    for data, cause, accept, value in (
            (in_xlsx('<c t="e"><f>1/0</f><v>#DIV/0!</v></c>'), "B4 has the error #DIV/0!", "cell-errors", "#DIV/0!"),
            (in_ods(('o:value-type="string" c:value-type="error"', "<x:p>#N/A</x:p>")), "B4", "cell-errors", "#N/A"),
            (in_xlsx("<c><f>1+1</f><v/></c>"), "never calculated", "cell-errors", ""),
            (in_xlsx("<c><f>1+1</f><v>0</v></c>"), "never calculated", "cell-errors", "0"),
            (in_xlsx((20260304, 14)), "not a valid date", "cell-errors", "20260304"),
            (in_xlsx((60, 14)), "not a valid date", "cell-errors", "60"),
            (in_xlsx(("1.2345678901234499E+18", 0)), "15 digits", "rounded-numbers", "1234567890123450000"),
            (in_ods(4111111111111110), "15 digits", "rounded-numbers", "4111111111111110"),
            (in_xlsx(1234567890123456800), "15 digits", "rounded-numbers", "1234567890123456800"),
            (in_ods(typed("date", "1899-12-30", "30.12.99")), "not a valid date", "cell-errors", "0"),
            (in_xlsx("<c><f>SUM(B2:B3)</f><v>5</v></c>"), "sums up", "totals", "5"),
            (in_xlsx("<c><f>SUBTOTAL(109,Orders[name])</f><v>5</v></c>"), "sums up", "totals", "5"),
            (in_ods(('t:formula="of:=SUBTOTAL(9;[.B2:.B3])"', "<x:p>5</x:p>")), "sums up", "totals", "5"),
            (in_ods(('t:formula="of:=SUBTOTAL(109;[name])"', "<x:p>5</x:p>")), "sums up", "totals", "5"),
            (in_xlsx("hidden"), "filtered", "hidden-rows", "hidden"),
            (in_ods("hidden"), "filtered", "hidden-rows", "hidden")):
        fails(["line 4", cause, f"--accept {accept}"], "-", data)
        equal(messages("-", data, "--accept", accept)[2], {"id": "3", "name": value})
        equal(lines("-", data, "--skip-bad"), [2, 3])


@test
def several_sheets():
    """the only visible sheet with content is read, and of several the user must choose"""
    other = [["sku"], [7]]
    for data in both({"Empty": [], "hidden": other, "Orders": ROWS}):
        equal(lines("-", data), [2, 3])
        contains(notes("-", data), 'sheet "Orders"', "hidden sheets are left out: hidden")
        equal(messages("-", data, "--sheet=hidden"), [{"sku": "7"}])
        equal(messages("-", data, "--sheet=Empty"), [])
    for data in both({"Orders": ROWS, "1": other}):
        fails(["which sheet", "--sheet", '1 "Orders", 2 "1"'], "-", data)
        fails(["--sheet 3", "no such sheet"], "-", data, "--sheet=3")
        equal([lines("-", data, "--sheet", sheet) for sheet in ("orders", "1", "2")], [[2, 3], [2], [2]])
    fails(["not a workbook"], "a.csv", "id\n1\n", "--sheet=1")


@test
def unreadable():
    """old, encrypted, oversized and damaged workbooks are refused with the reason"""
    parts = xlsx_parts({"Orders": [*ROWS, [(46085, 14), "Cy"]]})
    whole, compound = archive(parts), b"\xd0\xcf\x11\xe0" + bytes(1 << 20)
    size_at = whole.rindex(b"PK\1\2") + 24
    huge = whole.replace(whole[size_at - 8:size_at + 4], whole[size_at - 8:size_at] + struct.pack("<I", 1 << 30))
    for data, reason in (
            (compound, "old Excel workbook"), (compound + "EncryptedPackage".encode("utf-16-le"), "encrypted"),
            (archive({"META-INF/manifest.xml": "<manifest><encryption-data/></manifest>"}), "encrypted"),
            (archive({"xl/workbook.bin": ""}), "xlsb"),
            (archive({"a.csv": "id\n1\n"}), "unzip -p"), (huge, "more than 512 MB"), (whole[:-30], "damaged"),
            (whole.replace(b"Ann", b"Amn"), "damaged"), (whole.replace(b"46085", b"46086"), "damaged"),
            *((archive({**parts, name: text}), "damaged") for name, text in (
                ("xl/strings.xml", "<sst/>"), ("xl/styles.xml", "<styleSheet/>"),
                ("xl/sheet0.xml", parts["xl/sheet0.xml"][:-24]),
                ("xl/sheet0.xml", parts["xl/sheet0.xml"].replace("B2", "ZZZZ2"))))):
        fails([reason], "a.xlsx", data, "--skip-bad")
    for length in random.Random(1).sample(range(4, len(whole) - 22), 10):
        fails(["damaged"], "-", whole[:length])


main()
