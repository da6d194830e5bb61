# What the scripts of programs share. Sourced by main.sh.
HOST=localhost PORT=${IMAP#*:}

deliver() { "$MAIN" swaks deliver "$1"; }

# await repeats a command until it succeeds, for a minute at most.
await() {
	local end=$((SECONDS + 60))
	until "$@"; do
		((SECONDS < end)) || { echo "waited in vain for: $*" >&2 && return 1; }
		sleep 0.1
	done
}

# letter prints a message with a subject.
letter() { printf 'From: %s\nTo: bob@example.net\nSubject: %s\nMessage-ID: <%s@example.org>\nDate: %s\n\n%s\n' \
	"$ADDRESS" "$1" "${1// /.}" "Sat, 01 Mar 2025 08:00:00 +0000" "${2:-Written offline.}"; }

# maildirs prints the messages of the maildirs in a folder: maildir, subject, flags and checksum.
maildirs() { python3 -B "$HERE/python/maildirs.py" "$1"; }

# named prints the file of the message with a subject in a maildir.
named() { grep -rlx "Subject: $2" "$1/cur" "$1/new"; }

# mark sets the flags of the message with a subject in a maildir.
mark() {
	local file name
	file=$(named "$1" "$2") && name=${file##*/}
	mv "$file" "$1/cur/${name%%:*}:2,$3"
}

# write stores a message in a maildir, as a mail reader would.
write() {
	mkdir -p "$1"/{cur,new,tmp}
	letter "$2" >"$1/cur/${2// /.}:2,$3"
	touch -d 2025-03-01 "$1/cur/${2// /.}:2,$3"
}

# terminal starts a program in a terminal, which ends with the step.
terminal() {
	trap 'status=$?; ((status == 0)) || screen >&2; tmux kill-server 2>/dev/null || true' EXIT
	tmux -f /dev/null -u new-session -d -x 120 -y 40 "$@"
}
tmux() { command tmux -S "$HOME/tmux" "$@"; }
screen() { tmux capture-pane -p; }
shows() { [[ $(screen) =~ $1 ]]; }
hides() { ! shows "$1"; }
ended() { ! tmux has-session 2>/dev/null; }

# press types keys, in tmux's notation, and waits until the screen matches the last argument.
press() {
	tmux send-keys "${@:1:$#-1}"
	await shows "${!#}"
}
