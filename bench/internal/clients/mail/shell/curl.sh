# curl. Each call is a session of its own, at another node than the last one.
version() { command curl --version | sed -n '1s/curl \([^ ]*\).*/\1/p'; }

# get takes the path of a URL, and more arguments.
get() {
	curl --silent --show-error --max-time 60 --ssl-reqd --cacert "$SSL_CERT_FILE" --user "$ADDRESS:$PASSWORD" \
		"imap://$HOST:$PORT/$1" "${@:2}"
}

show() { echo "> $*" && get "$@"; }
sum() { echo "> $*" && get "$@" | sha256sum; }

look() {
	echo "> mailboxes" && get "" | sed 's/.* "\/" //' | tr -d '"' | sort
	show "INBOX;UID=1"
	show "INBOX;MAILINDEX=4;SECTION=TEXT"
	show "INBOX;UID=6;SECTION=HEADER.FIELDS%20(CC%20SUBJECT)"
	sum "INBOX;UID=3"
	sum "INBOX;UID=3;SECTION=2;PARTIAL=262000.4096"
	show "INBOX?UNSEEN"
	show "INBOX?FROM%20carol%20SUBJECT%20lunch"
	echo "> a message that is not there" && { get "INBOX;UID=99" 2>&1 || true; }
	echo "> a wrong password" && { PASSWORD=wrong get "" 2>&1 || true; }
}

change() {
	get "" --request "CREATE Projects"
	letter "An upload" | sed 's/$/\r/' >upload.eml
	get Projects --upload-file upload.eml
	get INBOX --request 'UID STORE 2,4 +FLAGS.SILENT (\Flagged)'
	get INBOX --request "UID MOVE 7 Archive" >/dev/null
	get INBOX --request 'UID STORE 8 +FLAGS.SILENT (\Deleted)'
	show INBOX --request EXPUNGE
	get "" --request "DELETE Work/2024"
}

resync() {
	local validity
	validity=$(get "" --request "STATUS Work (UIDVALIDITY)" | sed 's/.*UIDVALIDITY \([0-9]*\).*/\1/')
	echo "> with UIDVALIDITY" && get "Work;UIDVALIDITY=$validity/;UID=2"
	echo "> with another UIDVALIDITY" && { get "Work;UIDVALIDITY=1/;UID=2" 2>&1 || true; }
	show INBOX --request "UID SEARCH ALL"
	show "INBOX?FLAGGED"
	show "INBOX;UID=13;SECTION=TEXT"
	show "Projects;UID=1"
}

# outage delivers as an MTA does: it tries again after a 4xx. The first try reaches a zone that is cut off.
outage() {
	deliver "Delivered after an outage" 2>swaks.log && return
	grep '^<\*\* *451 ' swaks.log >&2 || { cat swaks.log >&2 && return 1; }
	deliver "Delivered after an outage"
}
