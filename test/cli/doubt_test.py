"""queen send refuses a damaged or doubtful file, and the option that it names makes it read the file."""
# tier: more
from harness import equal, test
from reading import fails, keys, lines, main, messages, notes, payloads

START = "id,name,note\n1,Ann,x\n"


@test
def ragged():
    """a row with too few or too many cells is refused"""
    for rest, cells, accept, good in (("2,Miller, Bob,y\n3,Cy,z\n", 4, "long-rows", [2, 4]),
                                      ("2,Miller, Bob,\n3,Cy,z\n", 4, "long-rows", [2, 4]),
                                      ("2,B", 2, "short-rows", [2]),
                                      ("2,Bob\nMiller,y\n3,Cy,z\n", 2, "short-rows", [2, 5])):
        for options in ([], ["--header-line=1"], ["--header-line=0"], ["--accept=cell-errors"]):
            fails([f"line 3: the row has {cells} cells instead of 3: 2, ", f"--accept {accept}"], "a.csv", START + rest,
                  *options)
        equal(len(lines("a.csv", START + rest, "--accept", accept)), 1 + len(rest.splitlines()))
        equal(lines("a.csv", START + rest, "--skip-bad"), good)
    for text in ("id,name\n1,Ann,\n2,Bob,\n", "id,name,\n1,Ann\n2,Bob\n", "id,name,\n1,Ann,x\n2,Bob,\n"):
        equal(lines("a.csv", text), [2, 3])
    fails(["--accept all", "short-rows"], "a.csv", START, "--accept=all", status=2)


@test
def other_rows():
    """footnotes and the rows of another table are not sent under these names"""
    text = START + "2,Bob,y\n,,\nSource: our shop,,\nAll prices in EUR,,\n"
    fails(["line 5", "footnote", "--header-line 1"], "a.csv", text)
    equal(lines("a.csv", text, "--skip-bad"), [2, 3])
    equal(lines("a.csv", text, "--header-line=1"), [2, 3, 5, 6])
    equal(lines("a.csv", text + "3,Cy,z\n"), [2, 3, 5, 6, 7])
    fails(["line 33", "another table"], "a.csv", START + "1,Ann,x\n" * 30 + "name,id,note\nBob,2,y\n", "--skip-bad")


@test
def totals():
    """totals are refused with any label or none, and rows that only resemble them are sent"""
    text = "name,qty,sum\nAnn,1,2\nBob,3,4\n"
    for rest in ("Total,4,6", ",4,6", "Total EUR,,6", "Gesamtergebnis,,6", "Total,,6\nAverage,,3", ",,0\n" * 42):
        fails(["line 4", "totals"], "a.csv", text + rest)
        equal(lines("a.csv", text + rest, "--skip-bad"), [2, 3])
        equal(len(lines("a.csv", text + rest, "--accept=totals")), 2 + len(rest.splitlines()))
    equal(lines("a.csv", text + "Total,4,6", "--header-line=1"), [2, 3, 4])
    fails(["line 4", "totals"], "a.csv", text + "Subtotal,4,6\nCy,1,2\n")
    fails(["line 4", "footnote"], "a.csv", text + "Source: our shop,,\n")
    for rest in ("sum,1,2", "Total Recall,1,2", ",1,2\nCy,1,2\n,3,4", "Max,1,2"):
        equal(len(lines("a.csv", text + rest)), 2 + len(rest.splitlines()))
    equal(lines("a.csv", "name,email\n\nAnn Li,a@example.com\n\nBob Wu,\n"), [3, 5])


@test
def false_rows():
    """later names, wrapped cells and the lines of a damaged table do not become messages"""
    for rest in ("\nsku,price,\nX,3,\n", "2,Bob,y\nID,Name,Note\n"):
        fails(["line 34", "another table"], "a.csv", START + "1,Ann,x\n" * 30 + rest)
    fails(["line 3", "a header of its own"], "a.csv", "email\na@example.com\n" * 2)
    fails(["line 1", "--header-line"], "a.csv", "Newsletter\nemail\na@example.com\n")
    fails(["line 5", "(1 row), but has more", "psql --csv"], "-",
          " id | note\n----+-----\n  1 | a  +\n    | b\n(1 row)\n")
    equal(lines("-", "id|name\n1|Ann\n(1 row)\n" * 2), [2, 5])
    for name in ("-", "a.txt"):
        fails(["--input csv"], name, START + "2,B")


@test
def failed_downloads():
    """what a failed download leaves under a table's name is refused"""
    for name in ("a.csv", "a.tsv"):
        for text, parts in (("\n<!DOCTYPE html>\n<html>\n<p>Log in</p>\n", ["line 2", "HTML", "--input lines"]),
                            ('<?xml version="1.0"?>\n<Error>AccessDenied</Error>', ["line 1", "XML"]),
                            ("<br />\n<b>Warning</b>\n", ["HTML"]),
                            ('{"error": "unauthorized"}', ["line 1", "--input json"]),
                            ("version https://git-lfs.example/spec/v1\noid sha256:1\nsize 2\n", ["git lfs pull"])):
            fails(parts, name, text)
    fails(["HTML"], "-", "<html>\n<p>Log in</p>\n", "--input=tsv")
    for text in ("404: Not Found", "<!DOCTYPE html>", '{"error": 1}', ""):
        fails(["not a workbook", text], "a.xlsx", text)
    for name in ("a.csv", "a.gz", "-"):
        fails(["web server's error", "--input lines"], name, "404: Not Found")
    fails(["0 bytes"], "a.csv.gz", "")
    fails(["not text"], "-", bytes(4096))
    fails(["line 2", "zero byte"], "-", b'{"a": 1}\n' + bytes(9))
    fails(["--root messages"], "-", '{"status": "error", "messages": [{"text": "denied"}]}')
    equal(messages("a.csv", "<DATE>,<OPEN>\n1,2\n"), [{"<DATE>": "1", "<OPEN>": "2"}])
    pages = '{"data": [{"a": 1}]}\n{"error": 503}\n{"data": [{"a": 2}], "error": null}\n'
    fails(["line 2", "error instead", "--skip-bad"], "-", pages, "--root=data")
    equal(lines("-", pages, "--root=data", "--skip-bad"), [1, 3])


@test
def first_id():
    """the first of a list of ids is not taken for the column's name"""
    for values in ("cus_NffrFeHib cus_Q8xkLmTac cus_9s6XKzki3", "dQwxwgWgXcQ oHg5SJYRHA0 y6120QOlsfU", "DE FR US",
                   "a3f9c1e b77d0aa c0ffee1", "cat.jpg dog.png", "/srv/a /srv/b", "example.com example.org",
                   "AB123 XY777 QQ001"):
        text = values.replace(" ", "\n")
        fails(["line 1", "--header-line 0 if"], "a.csv", text)
        for name in ("id", "cus_id", "ID", "stripeCustomerId"):
            equal(messages("a.csv", f"{name}\n{text}"), [{name: value} for value in values.split()])
        fails(["--header-line 0 if"], "-", text, "--input=csv")
        equal(messages("-", f"thing\n{text}", "--input=csv"), [{"thing": value} for value in values.split()])
    for text in ("user.email a@example.com b@example.com", "file.path /srv/a /srv/b", f"md5sum {'a1' * 16} {'b2' * 16}",
                 "FROM,TO DE,FR US,GB", "order_ref order_a1 order_b2"):
        equal(lines("a.csv", text.replace(" ", "\n")), [2, 3])
    fails(["--header-line 0 if"], "a.csv", "cus_NffrFe2Hib,Ann\ncus_Q8xkLmTac,Bob\n")
    fails(["line 1", "--header-line"], "a.csv", "Our customers\n\nname\nAnn\nBob\n")


@test
def only_column():
    """the name of the only column does not become a message"""
    for text in ("email\nann@example.com\nbob@example.com\n", "n\n1\n2\n", "last_name\nLi\nMiller\n",
                 "who\nAnn\nBob\n(2 rows)\n", '"id"\n"a"\n"b"\n'):
        fails(["line 1", "--input csv", "--input lines"], "-", text)
        equal(lines("-", text, "--input=csv"), [2, 3])
    equal(messages("-", '  who   \n--------\n Li, Bo\n "Al" B\n(2 rows)\n\n', "--input=tsv", "--no-quotes"),
          [{"who": "Li, Bo"}, {"who": '"Al" B'}])
    for text in (b"ann@example.com\nbob@example.com\n", b"apple\npear\n", b"started\nlistening on port 80\n"):
        equal(payloads("-", text), text.splitlines())


@test
def stray_quotes():
    """the rows between two stray quotes do not become one cell"""
    for name, text in (("a.tsv", 'id\ttext\n1\t"I came\n2\tfine\n3\tand left"\n4\tok\n'),
                       ("a.csv", 'id,city,n\n1,",5\n2,Ulm,6\n3,",7\n4,Ulm,8\n')):
        fails(["line 2", "to line 4", "--no-quotes", "--accept multiline-cells"], name, text, "--skip-bad")
        equal(lines(name, text, "--no-quotes"), [2, 3, 4, 5])
        equal(lines(name, text, "--accept=multiline-cells"), [2, 5])
    equal(lines("a.tsv", 'id\ttext\n1\t"I came\nand left"\n'), [2])
    equal(lines("a.csv", 'id,address\n1,"Mill Road\nYork, UK"\n'), [2])
    equal(lines("a.csv", 'name,team,address,n,m\nAnn,x,"Flat 2, Mill Road, Holgate\nYork, Yorkshire, UK",1,2\n'), [2])


@test
def misleading_separators():
    """a table inside a cell does not decide the separator, and aligned columns are not taken for one"""
    equal(lines("a.csv", 'id,text\n1,a\n2,"See:\nid|key|n\n1|a|5\n2|b|6\n3|c|7\n4|d|8"\n'), [2, 3])
    fails(["--separator semicolon"], "a.csv", "Name;Preis, netto;Notiz\nA;1,50;\nB;2,50;x\nC;3,50;\n")
    for text in ('"id,name"\n"1,Ann"\n', "id^name\n1^Ann\n"):
        fails(["whole name of a column", "--header-line 1"], "a.csv", text)
        equal(lines("a.csv", text, "--header-line=1"), [2])
    fails(["line 1", "double quotes", "--header-line 1"], "a.csv", "'id','name'\n1,'Ann'\n")
    text = "id  name\n1   Ann\n2   Bob\n"
    fails(["line 1", "--separator"], "a.csv", text)
    equal(lines("a.csv", text, "--header-line=1"), [2, 3])


@test
def last_row():
    """a last row of numbers without its first cell may be totals"""
    text = "coupon;order_id;amount\nSPRING;4711;1.025,00 €\nWELCOME;4712;-25,50 €\n;2;999,50 €\n"
    fails(["line 4", "--accept totals"], "a.csv", text)
    equal(lines("a.csv", text, "--accept=totals"), [2, 3, 4])
    equal(lines("a.csv", text.replace("SPRING", "")), [2, 3, 4])


@test
def numeric_keys():
    """7 and 7.0 are one key, and a key that a spreadsheet has rounded is refused"""
    cells = ["7", "7.0", "-7.00", "007", "7.50", "v1.0", "1.0.0", "7.000"]
    expected = ["7", "7", "-7", *cells[3:]]
    equal(keys("a.csv", "\n".join(["id", *cells]), key="id"), expected)
    equal(keys("a.log", "\n".join(cells), key="1"), expected)
    equal(messages("a.csv", "id\n7.0\n", key="id"), [{"id": "7.0"}])
    equal(notes("a.csv", "id\n7.0\n8.0\n", key="id").count("are read as"), 1)
    fails(["line 2", "1.23457E+11", "--accept rounded-numbers"], "a.csv", "id\n1.23457E+11\n", key="id")
    equal(keys("a.csv", "id\n1.23457E+11\n", "--accept=rounded-numbers", key="id"), ["1.23457E+11"])


@test
def copy_format():
    """COPY's nulls and escapes are decoded, and never sent as text by mistake"""
    text = 'id\ttext\n1\t\\N\n2\t"a\\tb\\nc\\\\\n3\t\\\\N\n4\t\n'
    rows = [{"id": str(n), "text": cell} for n, cell in enumerate([None, '"a\tb\nc\\', "\\N", ""], 1)]
    equal(messages("-", text + "\\.\n", "--input=copy"), rows)
    fails(["line 2", "--input copy"], "a.tsv", text)
    equal(keys("-", text, "--input=copy", "--key=none", key="text")[::2], ["none", "\\N"])
    equal(messages("-", "id|text\r\n1|a\\|b\r\n", "--input=copy", "--separator=pipe"), [{"id": "1", "text": "a|b"}])
    equal(messages("-", "id\ttext\n1\t\\N\n", "--input=tsv"), [{"id": "1", "text": "\\N"}])
    equal(messages("-", "id\ttext\n1\tC:\\new\n"), [{"id": "1", "text": "C:\\new"}])
    for above in ("1\tC:\\data\n", '1\t"a"\n', ("1\t" + "x" * 1000 + "\n") * 300):
        fails(["mean null?", "--input copy", "--input tsv"], "-", "id\ttext\n" + above + "2\t\\N\n")
    fails(["line 2", "backslash"], "-", "id\ttext\n1\tC:\\data\n", "--input=copy")
    fails(["--header-line 0 if"], "-", "Ann\tYork\nBob\t\\N\nCy\tUlm\n", "--input=copy")
    fails(["--input copy"], "-", "Ann\n\\N\n")


main()
