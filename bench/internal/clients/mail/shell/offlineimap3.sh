# OfflineIMAP 3. It uses three connections, which reach different nodes.
#
# Its start of TLS on an open connection sometimes hangs, also at Dovecot. So it runs without TLS, on loopback.
version() { offlineimap --version 2>/dev/null; }

# configure takes more settings of the account, and of the server.
configure() {
	cat >offlineimaprc <<-EOF
		[general]
		accounts = alice
		socktimeout = 60
		[Account alice]
		localrepository = near
		remoterepository = far
		${1:-}
		[Repository near]
		type = Maildir
		localfolders = ~/mail
		utime_from_header = yes
		[Repository far]
		type = IMAP
		remotehost = $HOST
		remoteport = $PORT
		remoteuser = $ADDRESS
		remotepass = $PASSWORD
		ssl = no
		starttls = no
		maxconnections = 3
		${2:-}
	EOF
}

# synchronize syncs once, and prints the maildirs under a title.
synchronize() {
	configure
	offlineimap -c offlineimaprc -o -u basic 2>&1 | tee offlineimap.log >&2
	if grep -E 'ERROR|UID validity' offlineimap.log >&2; then return 1; fi
	echo "> $1" && maildirs mail
}

look() { synchronize "first sync"; }

change() {
	mark mail/INBOX "Quarterly report" FS
	mark mail/INBOX "Holiday photos" S
	rm "$(named mail/INBOX "Notice 7")"
	mv "$(named mail/INBOX "Notice 8")" mail/Archive/cur/moved:2,S
	write mail/Drafts "A draft" D
	write mail/Projects "A new mailbox" S
	synchronize "after changes here"
}

resync() {
	mark mail/INBOX "Notice 9" R # the other device has flagged it meanwhile
	synchronize "after changes at both sides"
}

idle() {
	configure "autorefresh = 60" "idlefolders = ['INBOX']"
	offlineimap -c offlineimaprc -u basic -d imap -l idle.log >/dev/null 2>&1 &
	trap "kill -KILL $!" EXIT
	await grep -qs 'server IDLE started' idle.log
	deliver "Delivered during IDLE"
	await named mail/INBOX "Delivered during IDLE" >/dev/null
	echo "> after IDLE" && maildirs mail
}
