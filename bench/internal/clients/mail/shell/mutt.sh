# Mutt in a terminal, with a cache of headers that it updates by QRESYNC.
version() { mutt -v | sed -n '1s/Mutt \([^ ]*\).*/\1/p'; }

start() {
	mkdir -p cache
	cat >muttrc <<-EOF
		set folder=imap://$HOST:$PORT/ spoolfile=+INBOX imap_user=$ADDRESS imap_pass=$PASSWORD
		set ssl_force_tls ssl_ca_certificates_file=$SSL_CERT_FILE
		set imap_idle imap_condstore imap_qresync imap_deflate header_cache=~/cache/ timeout=1
		set trash=+Trash delete=yes confirmappend=no confirmcreate=no mark_old=no sleep_time=0 sort=mailbox-order
		set index_format="| %C %Z %n: %s" status_format="[%f: %m messages, %M shown, %d deleted%?r?%r?]"
		set folder_format="| %f" pager_format="[reading %s]"
	EOF
	terminal mutt -n -F muttrc
	await shows "INBOX: [1-9][0-9]* messages"
}

rows() { echo "> $1" && screen | grep '^|'; }
quit() { tmux send-keys q && await ended; }

look() {
	start
	rows "index"
	press 4 Enter Enter "vom Dom"
	echo "> a message" && screen | grep -E '^(From|Subject): |Dom'
	press i 3 Enter Enter "The beach at dawn"
	press v "beach.jpg"
	press 2 Enter s Enter "Attachment saved"
	echo "> an attachment" && sha256sum beach.jpg
	press q i l "=b noodles" Enter "12 messages, 2 shown"
	rows "search at the server"
	press c ? "Work"
	echo "> mailboxes" && screen | grep '^|' | sort
	press q c =Büro Enter "Office hours"
	quit
}

change() {
	start
	press 2 Enter F "! Carol"
	press 7 Enter d "1 deleted"
	press 8 Enter s C-u =Archive Enter "2 deleted"
	press 12 Enter C C-u =Projects Enter '$' "10 messages"
	rows "after changes"
	quit
}

resync() {
	start
	rows "after changes elsewhere"
	quit
}

idle() {
	start
	deliver "Delivered during IDLE"
	await shows "Delivered during IDLE"
	rows "after IDLE"
	quit
}
