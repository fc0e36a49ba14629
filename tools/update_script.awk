# update_script.awk -v install=FILE -v steps="FILE…" PART…: the script that ALTER EXTENSION queen UPDATE runs.
#
# It joins the parts. The line "-- steps" becomes the files of the steps. A line "-- as installed: SECTION" becomes those statements of the
# install script, in a form that also works where their objects exist. Statements about tables are left out: the steps have those.
# A SECTION may also be one of its files, which is copied as it is.

function fail(message) {
	print "update_script.awk: " message >"/dev/stderr"
	exit failed = 1
}

function add(section, text) { sections[section] = sections[section] text "\n" }

function run_if_new(kind, name, text) { return "SELECT queen_update.run_if_new('" kind "', '" name "', $installed$" text "$installed$);" }

function columns_of(text,    lines, count, i, names) {
	count = split(text, lines, "\n")
	for (i = 2; i <= count; i++)
		if (match(lines[i], /^\t[a-z_0-9]+/))
			names = names (names == "" ? "" : ", ") substr(lines[i], 2, RLENGTH - 1)
	return names
}

function sort_statement(text,    word, name, replacing) {
	split(text, word, /[ \t\n(;]+/)
	replacing = "CREATE OR REPLACE" substr(text, length("CREATE") + 1)
	if (text ~ /^(CREATE|DROP) FUNCTION queen[a-z_]*\.run_outside_extension/)
		return
	if (text ~ /^CREATE (FUNCTION|PROCEDURE) /) {
		split(word[3], name, ".")
		add("routines", "SELECT queen_update.install_routine('" name[1] "', '" name[2] "', $installed$" replacing "$installed$);")
	} else if (text ~ /^DROP SCHEMA IF EXISTS /)
		add("schemas and types", run_if_new("SCHEMA", word[5], text))
	else if (text ~ /^CREATE (SCHEMA|TYPE) /)
		add("schemas and types", run_if_new(word[2], word[3], text))
	else if (text ~ /^CREATE VIEW /)
		add("views", replacing)
	else if (text ~ /^CREATE TRIGGER /)
		add("triggers", replacing)
	else if (text ~ /^ALTER TABLE [a-z_.]+ ENABLE [A-Z]+ TRIGGER /)
		add("triggers", text)
	else if (text ~ /^CREATE EVENT TRIGGER /)
		add("triggers", run_if_new("EVENT TRIGGER", word[4], text))
	else if (text ~ /^CREATE TABLE /)
		add("order of columns", "SELECT queen_update.order_columns('" word[3] "', '{" columns_of(text) "}');")
	else if (text ~ /^COMMENT ON /)
		add("comments", text)
	else if (text ~ /^(GRANT|REVOKE) / || sub(/^SELECT queen[a-z_]*\.run_outside_extension/, "SELECT queen_update.run_outside_extension", text))
		add("grants", text)
	else if (text !~ /^(DO|(CREATE|ALTER) (TABLE|INDEX|UNIQUE INDEX|SEQUENCE)) / && text !~ /^SELECT pg_catalog\.(pg_extension_config_dump|setval)\(/)
		fail("no rule for " substr(text, 1, 60))
}

# A statement ends with a line whose last character outside of quotes and comments is a semicolon.
function read_install(    line, file, text, rest, quote, token) {
	while ((getline line <install) > 0) {
		if (line ~ /^-- sql\/[^ ]*$/)
			file = substr(line, 4)
		add(file, line)
		if (text == "" && line ~ /^(--|\\echo|$)/)
			continue
		text = text (text == "" ? "" : "\n") line
		for (rest = line; quote == "" ? match(rest, /'|\$[a-z]*\$|--/) : index(rest, quote); ) {
			if (quote != "") {
				rest = substr(rest, index(rest, quote) + length(quote))
				quote = ""
			} else if ((token = substr(rest, RSTART, RLENGTH)) == "--")
				rest = substr(rest, 1, RSTART - 1)
			else {
				rest = substr(rest, RSTART + RLENGTH)
				quote = token
			}
		}
		if (quote == "" && rest ~ /;[ \t]*$/) {
			sort_statement(text)
			text = ""
		}
	}
	if (text != "")
		fail("no end of " substr(text, 1, 60))
}

function expand(line) {
	if (!sub(/^-- as installed: /, "", line))
		print line
	else if (line in sections)
		printf "%s", sections[line]
	else
		fail(install " has no " line)
}

BEGIN { read_install() }

FNR == 1 && NR > 1 { print "" }

/^-- steps$/ {
	count = split(steps, files, " ")
	for (i = 1; i <= count; i++) {
		print ""
		while ((getline step_line <files[i]) > 0)
			expand(step_line)
	}
	next
}

{ expand($0) }

END { exit failed }
