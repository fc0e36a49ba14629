"""Prints one sheet of the workbook on standard input as lines of JSON, for workbook.cpp.

The arguments are the sheet's name or number, which may be empty, and the words of --accept.
"""
from __future__ import annotations

import json
import re
import shutil
import sys
import tempfile
import warnings
import zipfile
from datetime import datetime, time, timedelta
from decimal import Decimal
from functools import cache, partial
from typing import IO, Any, Callable, Iterator, NamedTuple, NoReturn
from xml.etree.ElementTree import Element, iterparse


def stop(error: str, hint: str) -> NoReturn:
    print(json.dumps({"error": error, "hint": hint}))
    sys.exit()


try:
    from openpyxl.cell.read_only import ReadOnlyCell
    from openpyxl.reader import excel
    from openpyxl.utils import escape, get_column_letter
    from openpyxl.utils.datetime import WINDOWS_EPOCH, from_excel, from_ISO8601
    from openpyxl.worksheet._reader import FORMULA_TAG, VALUE_TAG, WorkSheetParser
except ImportError:
    stop("is a workbook, and reading it needs openpyxl",
         "Install python3-openpyxl, or set QUEEN_PYTHON to a Python that has it. Or save the sheet as CSV (UTF-8).")

SAVE_AS = "Save it as an ordinary xlsx without a password, or the sheet as CSV (UTF-8)."
OFFICE, TABLE, TEXT, STYLE = (f"{{urn:oasis:names:tc:opendocument:xmlns:{name}:1.0}}"
                              for name in ("office", "table", "text", "style"))
# openpyxl has no codes for these built-in formats, which are East Asian and Thai.
ASIAN_FORMATS = {**dict.fromkeys([*range(27, 37), *range(50, 59), *range(71, 75), 81], "yyyy-mm-dd"),
                 **dict.fromkeys([32, 33, 75, 76, 78, 80], "h:mm"), 77: "yyyy-mm-dd h:mm", 79: "[h]:mm"}
UNITS_PER_DAY = {"D": 1, "H": 24, "M": 1440, "S": 86400}
FORMAT_PARTS = re.compile(r'"([^"]*)"|\\(.)|\[(?![hms]+\])[^]]*\]|[_*].|(general|.)', re.IGNORECASE)


class Cell(NamedTuple):
    text: str
    doubt: str = ""  # the word of --accept that sends it
    cause: str = ""


class Row(NamedTuple):
    number: int
    is_hidden: bool
    cells: list[Cell]


class Sheet(NamedTuple):
    name: str
    is_hidden: bool
    rows: Callable[[], Iterator[Row]]


def time_text(value: datetime | time | timedelta, has_time: bool) -> str:
    if isinstance(value, timedelta):
        hours, rest = divmod(abs(value), timedelta(hours=1))
        return f"{'-' * (value.days < 0)}{hours:02}{time_text((datetime.min + rest).time(), True)[2:]}"
    if not hasattr(value, "hour"):
        return str(value)
    text = value.isoformat(timespec="milliseconds").removesuffix(".000")
    return text if has_time else text.removesuffix("T00:00:00")


@cache
def symbols_of(code: str) -> str:
    return "".join(symbol for _, _, symbol in FORMAT_PARTS.findall(code)).lower()


def padded(digits: str, code: str) -> str:
    """Applies a format such as 00000 or "ID-"000-00, since an id's leading zeros are only there."""
    sections, limit = code.split(";"), re.match(r"\[<(=?)(\d+)\]", code)
    code = sections[1 if limit and sections[1:] and int(digits) >= int(limit[2]) + len(limit[1]) else 0]
    mask = ["\0" if symbol.lower() in ("0", "#", "general") else quoted + escaped + symbol
            for quoted, escaped, symbol in FORMAT_PARTS.findall(code)]
    places = mask.count("\0")
    if not re.fullmatch(r"[-+() ]*(0[-+()0# ]*|general)", symbols_of(code)) or not (places > 1 or mask[0] == "0"):
        return digits
    digits = digits.zfill(places)
    # surplus digits go to the first place
    parts = iter([digits[:len(digits) - places + 1], *digits[len(digits) - places + 1:]])
    return "".join(next(parts) if part == "\0" else part for part in mask).strip()


def number_cell(number: float, code: str = "General", epoch: datetime = WINDOWS_EPOCH) -> Cell:
    text = str(number) if isinstance(number, int) else format(Decimal(f"{number:.15g}"), "f")
    symbols = symbols_of(code)
    # some writers leave a unit unquoted, as in 0.00 USD, or the zeros of a time, as in hh:mm+00:00
    is_amount = re.search(r"general|standard|[#?]", symbols) or ("0" in symbols and not re.search(r":|s\.0", symbols))
    if not is_amount and re.search("[ymdhs]", symbols):
        has_time = bool(re.search("[hs]", symbols))
        # a sum of hours often lacks the format of a duration
        is_duration = "[" in symbols or (has_time and not re.search("[yd]", symbols) and number < 366)
        try:
            # Excel has a January 0 and a February 29 in 1900
            if is_duration or epoch != WINDOWS_EPOCH or (number != 0 and int(number) != 60):
                value = from_excel(number, epoch, timedelta=is_duration)
                return Cell(time_text(epoch if epoch != WINDOWS_EPOCH and value == time() else value, has_time))
        except (OverflowError, ValueError):
            pass
        return Cell(text, "cell-errors", f"is formatted as a date, but {text} is not a valid date")
    # with few digits, it is a round number; libraries write up to 17 of a double, which is exact only below 2^53
    if 1e15 <= abs(number) <= 1e30 and 6 < len(text.strip("-0")) <= (15 if abs(number) < 2**53 else 17):
        return Cell(text, "rounded-numbers", f"has the number {text}, of which a spreadsheet keeps only 15 digits")
    return Cell(padded(text, code) if text.isdigit() and code != "General" else text)


def with_formula(cell: Cell, formula: str, column: int, has_result: bool) -> Cell:
    letters = get_column_letter(column)
    if not has_result:
        return Cell(cell.text, "cell-errors", "has a formula that was never calculated")
    if re.fullmatch(rf"(of:=)?(SUM\(|SUBTOTAL\(\d+[,;])[[.$]*{letters}[$\d]*:[.$]*{letters}[$\d]*]?\)"
                    r"|(of:=)?SUBTOTAL\(1\d\d[,;]\w*\[[^].:@#][^]:@#]*]\)", formula):
        return Cell(cell.text, "totals", "has a formula that sums up other rows")
    return cell


class XlsxParser(WorkSheetParser):  # type: ignore[misc]
    """Of a streamed sheet, openpyxl's public classes show no hidden rows, and either formulas or their results."""

    def __init__(self, sheet: Any, needs_calculating: bool):
        super().__init__(sheet._get_source(), sheet._shared_strings, data_only=True)
        self.sheet, self.needs_calculating = sheet, needs_calculating
        self.format_of = cache(self.find_format)

    def find_format(self, style: int) -> str:
        cell = ReadOnlyCell(self.sheet, 1, 1, None, style_id=style)
        return str(ASIAN_FORMATS.get(cell.style_array.numFmtId) or cell.number_format)

    def parse_cell(self, element: Element) -> tuple[int, Cell]:
        parsed = super().parse_cell(element)
        value, kind = parsed["value"], parsed["data_type"]
        if value is None or kind == "b":
            cell = Cell("" if value is None else str(value).upper())
        elif kind == "n":
            cell = number_cell(value, self.format_of(parsed["style_id"] or 0), self.sheet.parent.epoch)
        elif kind == "d":
            cell = Cell(time_text(value, "h" in symbols_of(self.format_of(parsed["style_id"] or 0))))
        elif kind == "e":
            cell = Cell(value, "cell-errors", f"has the error {value}")
        else:
            # XML cannot hold control characters, and some writers escape the halves of surrogate pairs too
            cell = Cell(escape.unescape(value).encode("utf-16", "surrogatepass").decode("utf-16", "replace")
                        if "_x" in value else value)
        if (formula := element.findtext(FORMULA_TAG)) is not None:
            # libraries that write workbooks cannot calculate, and leave nothing or 0
            has_result = element.find(VALUE_TAG) is not None if element.get("t") == "str" else (
                value is not None and not (self.needs_calculating and kind == "n" and value == 0))
            cell = with_formula(cell, formula, parsed["column"], has_result)
        return parsed["column"], cell

    def rows(self) -> Iterator[Row]:
        for number, pairs in self.parse():
            cells = {column: cell for column, cell in pairs if any(cell)}
            is_hidden = self.row_dimensions.pop(str(number), {}).get("hidden") in ("1", "true")
            if cells:
                yield Row(number, is_hidden, [cells.get(column + 1, Cell("")) for column in range(max(cells))])


def shared_strings(source: IO[bytes]) -> list[str]:
    """Replaces openpyxl's function, which deletes "x005F_" wherever it stands."""
    strings = []
    for _, node in iterparse(source):
        if node.tag.endswith("}si"):
            strings.append("".join(text.text or "" for text in node.findall("{*}t") + node.findall("{*}r/{*}t")))
            node.clear()
    return strings


def xlsx_sheets(file: IO[bytes]) -> list[Sheet]:
    excel.read_string_table = shared_strings
    reader = excel.ExcelReader(file, read_only=True, data_only=True, keep_links=False)
    reader.read()
    if not reader.wb.worksheets or len(reader.wb.sheetnames) < len(reader.parser.sheets):
        stop("is damaged, or in the format Strict Open XML", SAVE_AS)
    needs_calculating = bool(re.search(b'fullCalcOnLoad="[1t]', reader.archive.read(reader.parser.workbook_part_name)))
    return [Sheet(sheet.title, sheet.sheet_state != "visible",
                  partial(lambda chosen: XlsxParser(chosen, needs_calculating).rows(), sheet))
            for sheet in reader.wb.worksheets]


def ods_text(element: Element) -> str:
    spaces = {TEXT + "s": " " * int(element.get(TEXT + "c", 1)), TEXT + "tab": "\t", TEXT + "line-break": "\n"}
    return spaces.get(element.tag) or (element.text or "") + "".join(
        (ods_text(child) if child.tag.startswith(TEXT) else "") + (child.tail or "") for child in element)


def ods_cell(element: Element) -> Cell:
    shown = "\n".join(map(ods_text, element.findall(TEXT + "p")))
    kind = element.get(OFFICE + "value-type")
    value = element.get(f"{OFFICE}{kind}-value") or element.get(OFFICE + "value")
    if "error" in (text for name, text in element.items() if name.endswith("}value-type")):
        return Cell(shown, "cell-errors", f"has the error {shown}")
    if not value or kind in ("string", "boolean"):
        return Cell(value.upper() if value and kind == "boolean" else value or shown)
    if kind == "date":
        # day 0 comes from a formula that refers to an empty cell
        moment = from_ISO8601(value if "T" in value else value + "T00:00:00")
        return number_cell(0, "d") if moment == WINDOWS_EPOCH else Cell(time_text(moment, ":" in shown))
    if kind == "time":
        days = sum(float(count) / UNITS_PER_DAY[unit] for count, unit in re.findall(r"([\d.]+)([DHMS])", value))
        return number_cell(-days if value[0] == "-" else days, "[h]" if shown.find(":") > 2 else "h")
    number, digits = int(value) if value.isdigit() else float(value), re.sub(r"\D", "", shown)
    # under a conditional format, a date is stored as a plain number
    if kind == "float" and 1e4 <= number < 1e5 and re.match(r"\d{1,4}(\W)\w{1,9}\1\d{1,4}\b", shown) and \
            not digits.startswith(str(int(number))):
        return number_cell(number, "d h" if ":" in shown else "d")
    is_padded = kind == "float" and number > 0 and digits.lstrip("0") == value and re.search(r"^\D*0|\d-\d", shown)
    return Cell(shown.strip()) if is_padded else number_cell(number)


def ods_parts(archive: zipfile.ZipFile) -> Iterator[Element]:
    """No library streams this format. Yields each sheet at its start, and each style and row at its end."""
    parents: list[Element] = []
    for event, element in iterparse(archive.open("content.xml"), ("start", "end")):
        if event == "start":
            parents.append(element)
        if (event, element.tag) == ("start", TABLE + "table") and parents[-2].tag == OFFICE + "spreadsheet":
            yield element
        if event == "end" and parents.pop().tag in (TABLE + "table-row", STYLE + "style"):
            if not any(outer.tag in (TABLE + "table-cell", TABLE + "shapes", TABLE + "dde-links") for outer in parents):
                yield element
            parents[-1].remove(element)


def ods_rows(archive: zipfile.ZipFile, wanted: int) -> Iterator[Row]:
    sheet, number = -1, 1
    for part in ods_parts(archive):
        sheet += part.tag == TABLE + "table"
        if sheet != wanted or part.tag != TABLE + "table-row":
            continue
        cells: list[Cell] = []
        column = 0
        for element in part:
            cell, repeats = ods_cell(element), min(int(element.get(TABLE + "number-columns-repeated", 1)), 1 << 14)
            if formula := element.get(TABLE + "formula"):
                cell = with_formula(cell, formula, column + 1, len(element) > 0 or bool(cell.text))
            if any(cell):
                cells += [Cell("")] * (column - len(cells)) + [cell] * repeats
            column += repeats
        repeats = int(part.get(TABLE + "number-rows-repeated", 1))
        for line in range(number, number + repeats) if cells else ():
            yield Row(line, part.get(TABLE + "visibility") in ("collapse", "filter"), cells)
        number += repeats


def ods_sheets(archive: zipfile.ZipFile) -> list[Sheet]:
    sheets: list[Sheet] = []
    hiding_styles = set()
    for part in ods_parts(archive):
        if part.find(f"{STYLE}table-properties[@{TABLE}display='false']") is not None:
            hiding_styles.add(part.get(STYLE + "name"))
        elif part.tag == TABLE + "table":
            sheets.append(Sheet(part.get(TABLE + "name", ""), part.get(TABLE + "style-name") in hiding_styles,
                                partial(ods_rows, archive, len(sheets))))
    return sheets


def choose(sheets: list[Sheet], wanted: str) -> Sheet:
    hint = "Say --sheet with a name or a number: " + ", ".join(
        f'{number} "{sheet.name}"' + " (hidden)" * sheet.is_hidden for number, sheet in enumerate(sheets, 1)) + "."
    if wanted:
        found = [sheet for sheet in sheets if sheet.name == wanted] or [
            sheet for sheet in sheets if sheet.name.strip().lower() == wanted.strip().lower()] or [
            sheet for number, sheet in enumerate(sheets, 1) if str(number) == wanted]
        return found[0] if found else stop(f"has no such sheet: --sheet {wanted}", hint)
    filled = [sheet for sheet in sheets if next(sheet.rows(), None)] or sheets[:1]
    visible = [sheet for sheet in filled if not sheet.is_hidden]
    if len(visible) != 1:
        stop("has several sheets; which sheet has the messages?", hint)
    if len(filled) > 1:
        print(json.dumps({"note": "hidden sheets are left out: " + ", ".join(s.name for s in filled if s.is_hidden)}))
    return visible[0]


def sheets_of(file: IO[bytes]) -> list[Sheet]:
    archive = zipfile.ZipFile(file)
    names = archive.namelist()
    if "xl/workbook.bin" in names:
        stop("is a binary Excel workbook (xlsb)", SAVE_AS)
    if "META-INF/manifest.xml" in names and b"encryption-data" in archive.read("META-INF/manifest.xml"):
        stop("is an encrypted workbook", SAVE_AS)
    if any(part.file_size > 512 << 20 and not re.search("sheet|^content", part.filename) for part in archive.filelist):
        stop("has more than 512 MB of distinct strings", "Save the sheet as CSV (UTF-8), which may have any size.")
    sheets = ods_sheets(archive) if "content.xml" in names else \
        xlsx_sheets(file) if "[Content_Types].xml" in names else []
    return sheets or stop("is a zip archive, but not a workbook",
                          'Unpack it, as with "unzip -p", or say --input bytes to send it as one message.')


def print_rows(sheet: Sheet, accepted: list[str]) -> None:
    print(json.dumps({"kind": f'the sheet "{sheet.name}" of a workbook'}))
    for row in sheet.rows():
        record: dict[str, object] = {"line": row.number, "cells": [cell.text for cell in row.cells]}
        doubts = [("hidden-rows", "the row is hidden or filtered out")] * row.is_hidden + [
            (cell.doubt, f"cell {get_column_letter(column)}{row.number} {cell.cause}")
            for column, cell in enumerate(row.cells, 1) if cell.doubt]
        for doubt, cause in reversed(doubts):
            if doubt not in accepted:
                record.update(error=cause, hint=f"Say --accept {doubt} to send such rows as they are stored, or "
                                                "--skip-bad to leave them out.")
        print(json.dumps(record))


warnings.simplefilter("ignore")
try:
    # an archive has its directory at its end
    with tempfile.TemporaryFile() as copy:
        shutil.copyfileobj(sys.stdin.buffer, copy)
        print_rows(choose(sheets_of(copy), sys.argv[1]), sys.argv[2:])
except OSError as error:
    stop(f"could not be read as a workbook: {error}", "It may be damaged. Also check that TMPDIR has room for a copy.")
except Exception as error:
    stop(f"is damaged, or a workbook that openpyxl cannot read: {error.__cause__ or error!r}",
         "Check that the file was written or copied to its end, or open it and save it again.")
