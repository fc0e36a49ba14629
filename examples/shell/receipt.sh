#!/bin/sh
# `queen work receipts -- ./receipt.sh` runs this for each job, with the message on standard input.
set -eu
message=$(cat)
[ "$message" != null ] || exit 65 # a dead letter at once; any other failure is retried

# A job may run twice, so name its result after the idempotency key.
printf '%s\n' "$message" >"receipt-$QUEEN_IDEMPOTENCY_KEY.json"
