# cluster_update_script.awk -v from=VERSION -v install=FILE UPDATE: the script that ALTER EXTENSION queen_cluster UPDATE runs on that version.
#
# Most routines of queen_cluster are generated from queen's catalog, so an update generates all of them again. The line
# "-- routines as installed" becomes the install script without what makes schemas, tables, triggers and rights.
# A line "-- from: VERSION…" or "-- from: all" says for which versions the lines after it are.

function routines(    line, rest, tag, quote, begins, skipped) {
	begins = 1
	while ((getline line <install) > 0) {
		if (begins && line ~ /^(--|\\echo|$)/)
			continue
		if (begins) {
			skipped = line ~ /^(CREATE (SCHEMA|TABLE|INDEX|TRIGGER|EVENT)|ALTER|GRANT|SELECT queen_proxy\.settle_rights)/
			sub(/^CREATE/, "CREATE OR REPLACE", line)
		}
		for (rest = line; match(rest, /\$[a-z]*\$/); rest = substr(rest, RSTART + RLENGTH)) {
			tag = substr(rest, RSTART, RLENGTH)
			if (quote == "")
				quote = tag
			else if (quote == tag)
				quote = ""
		}
		begins = quote == "" && line ~ /;$/
		if (!skipped)
			print line
	}
}

/^-- from: / {
	is_left_out = $3 != "all" && !index($0 " ", " " from " ")
	next
}

is_left_out { next }

/^-- routines as installed$/ {
	routines()
	next
}

{ print }
