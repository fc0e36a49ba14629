# metrics.awk: turns monitoring/queen_exporter.yaml into initializers of Family (src/metrics/scrape.cpp).
#
# It knows only the layout of that file, and fails on any other line.

/^ *(#|$)/ || /^  (query: \||master: true)$/ { next }

/^[a-z_]+:$/ {
	printf "%s{\"%s\", R\"sql(", families++ ? "}},\n" : "", substr($1, 1, length($1) - 1)
	in_query = 1
	next
}

/^  metrics:$/ {
	print ")sql\", {"
	in_query = 0
	next
}

in_query { print; next }

/^    - [a-z_]+: \{ usage: "(LABEL|GAUGE|COUNTER|HISTOGRAM)", description: "[^"\\]*" \}$/ {
	split($0, quoted, "\"")
	printf "\t{\"%s\", \"%s\", \"%s\"},\n", substr($2, 1, length($2) - 1), tolower(quoted[2]), quoted[4]
	next
}

{
	print FILENAME ":" FNR ": unexpected line" >"/dev/stderr"
	exit 1
}

END { print "}}," }
