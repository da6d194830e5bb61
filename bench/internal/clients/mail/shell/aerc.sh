# aerc in a terminal.
version() { aerc -v | cut -d' ' -f2; }

start() {
	mkdir -p .config/aerc
	(umask 077 && cat >.config/aerc/accounts.conf) <<-EOF
		[alice]
		source = imap://${ADDRESS/@/%40}:$PASSWORD@$HOST:$PORT
		from = $ADDRESS
		default = INBOX
		archive = Archive
	EOF
	cat >.config/aerc/aerc.conf <<-EOF
		[general]
		log-file = $HOME/aerc.log
		log-level = trace
		[ui]
		index-format = | %Z %n: %s
		sidebar-width = 20
		[viewer]
		pager = cat
		[filters]
		text/plain = cat
	EOF
	: >aerc.log
	terminal env -u XDG_CONFIG_HOME -u XDG_CACHE_HOME aerc
	await shows "Lunch on Friday"
	await hides '\[\.\.'
}

rows() { echo "> $1" && screen | grep -o '| .*'; }

# run enters a command, and waits until the screen matches.
run() { press ":$1" Enter "$2"; }
quit() { tmux send-keys :quit Enter && await ended; }

look() {
	start
	rows "index"
	echo "> mailboxes" && screen | sed -n '2,20s/^\([[:alpha:]][^ ]*\).*/\1/p'
	run "filter -b noodles" "filter"
	await hides "Notice"
	rows "search at the server"
	run "cf Büro" "Office hours"
	tmux send-keys :view Enter
	await shows "Nothing to see"
	echo "> a message" && screen | grep -E '^(From|Subject)|Nothing'
	quit
}

change() {
	start
	tmux send-keys ":select 0" Enter
	run flag "! +Bob: Notice 12"
	tmux send-keys ":select 4" Enter ":archive flat" Enter
	await hides "Notice 8"
	tmux send-keys ":select 4" Enter ":delete" Enter
	await hides "Notice 7"
	rows "after changes"
	run "mkdir Projects" "Projects"
	quit
}

resync() {
	start
	await shows "Delivered meanwhile"
	rows "after changes elsewhere"
	quit
}

idle() {
	start
	await grep -q '=>(idle)' aerc.log
	deliver "Delivered during IDLE"
	await shows "Delivered during IDLE"
	rows "after IDLE"
	quit
}
