#!/usr/bin/env bash
# Runs one step of a mail client: main.sh CLIENT STEP. ../DESIGN.md says what the steps do.
set -euo pipefail
export MAIN=$0 HERE=$SOURCE/mail
case $1:$2 in
swaks:deliver) # takes a subject
	printf 'From: Postman <postman@example.net>\nTo: %s\nSubject: %s\nDate: %s\n\nBy LMTP.\n.a line with a dot\n.' \
		"$ADDRESS" "$3" "Mon, 03 Mar 2025 12:00:00 +0000" |
		swaks --protocol LMTP --server "$LMTP" --from postman@example.net --to "$ADDRESS" --data - >&2
	;;
*:seed | *:meddle | *:state) exec python3 -B "$HERE/python/main.py" account "$2" ;;
imaplib:*) exec python3 -B "$HERE/python/main.py" with_imaplib "$2" ;;
imapclient:*) exec "$CACHE/imapclient/bin/python" -B "$HERE/python/main.py" with_imapclient "$2" ;;
transcript:*) exec python3 -B "$HERE/python/transcript.py" "$2" ;;
imapflow:*) NODE_EXTRA_CA_CERTS=$SSL_CERT_FILE exec node "$CACHE/mail/node/imapflow.mjs" "$2" ;;
go-imap:*) exec "$CACHE/bin/goimap" "$2" ;;
*)
	source "$HERE/shell/common.sh"
	source "$HERE/shell/$1.sh"
	"$2"
	;;
esac
