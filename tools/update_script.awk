# update_script.awk -v install=FILE UPDATE PART…: the script that ALTER EXTENSION queen UPDATE runs, with what stands in the install script already.
#
# A line "-- as installed: NAME" becomes the function of that name, as the install script creates it. All comments of the install script
# come last.

BEGIN {
	while ((getline line <install) > 0) {
		if (line ~ /^CREATE (FUNCTION|PROCEDURE) queen\./) {
			name = substr(line, index(line, ".") + 1)
			sub(/\(.*/, "", name)
			body[name] = ""
			in_body = 1
		}
		if (in_body)
			body[name] = body[name] (body[name] == "" ? "" : "\n") line
		if (line ~ /\$\$;$/ || line ~ /MODULE_PATHNAME.*;$/)
			in_body = 0
		if (line ~ /^COMMENT ON /)
			in_comment = 1
		if (in_comment)
			comments = comments "\n" line
		if (line ~ /';$/)
			in_comment = 0
	}
}

/^-- as installed: / {
	if (!($4 in body)) {
		print FILENAME ": no function " $4 " in " install >"/dev/stderr"
		exit failed = 1
	}
	text = body[$4]
	sub(/^CREATE/, "CREATE OR REPLACE", text)
	print text
	next
}

{ print }

END {
	if (!failed)
		print comments
	exit failed
}
