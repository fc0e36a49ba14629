#!/usr/bin/env bash
# shop.sh LANGUAGE: what the guide's pages on steps leave to the application, in database app and the current directory.
# Its program "send" reads lines such as "place 17" or "approve 17", calls that function of the page, and prints the answer.
# Charges and refunds call the service at the address PAYMENTS (payments.py). Without that variable, they succeed.
set -euo pipefail
here=$(dirname "$0")

psql -Xq -v ON_ERROR_STOP=1 -d app -f "$here/shop.sql"
case $1 in
	sql) exit ;;
	python | django) send="python send.py" ;;
	node) send="node send.mjs" ;;
	go) send=bin/send && set -- _go ;; # without the page it does not compile, and Go's tools skip such a name
	rails) send="${DOCS_RUBY:-/usr/bin/ruby} send.rb" && bash "$here/../../clients/ruby/test/manual_app.sh" ;;
esac
cp -r "$here/shops/$1/." .
printf '#!/bin/sh\nexec %s\n' "$send" >send
chmod +x send
