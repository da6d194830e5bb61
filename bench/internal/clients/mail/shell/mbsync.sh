# mbsync of isync. It pipelines its commands, and uses COMPRESS.
version() { mbsync --version | cut -d' ' -f2; }

# synchronize syncs all mailboxes with the maildirs of a machine, in both directions.
synchronize() {
	mkdir -p "$1"
	cat >mbsyncrc <<-EOF
		IMAPStore far
		Host $HOST
		Port $PORT
		User $ADDRESS
		Pass $PASSWORD
		SSLType STARTTLS
		CertificateFile $SSL_CERT_FILE
		Timeout 60

		MaildirStore near
		Path $HOME/$1/
		Inbox $HOME/$1/INBOX
		SubFolders Verbatim

		Channel all
		Far :far:
		Near :near:
		Patterns *
		Sync All
		Create Both
		Expunge Both
		CopyArrivalDate yes
		SyncState *
	EOF
	mbsync --config mbsyncrc all 2>&1 | tee -a mbsync.log >&2 || return
	! grep 'UIDVALIDITY' mbsync.log | grep -v 'Maildir notice' >&2
}

look() {
	synchronize laptop
	echo "> first sync" && maildirs laptop
}

change() {
	mark laptop/INBOX "Quarterly report" FS
	mark laptop/INBOX "Holiday photos" S
	mark laptop/INBOX "Notice 7" T
	mv "$(named laptop/INBOX "Notice 8")" laptop/Archive/cur/moved:2,S
	write laptop/Drafts "A draft" D
	write laptop/Projects "A new mailbox" S
	synchronize laptop
	echo "> after changes here" && maildirs laptop
}

resync() {
	mark laptop/INBOX "Notice 9" R # the other device has flagged it meanwhile
	synchronize laptop
	echo "> after changes at both sides" && maildirs laptop
}

# failover loses its server in the middle. The second run must neither lose nor repeat a message.
failover() {
	mkdir -p laptop/Bulk/{cur,new,tmp}
	for ((i = 0; i < COUNT; i++)); do
		printf -v text "%0$((i % 50 * 20))d" "$i"
		letter "Bulk $i" "$text" >"laptop/Bulk/cur/$i:2,S"
	done
	touch -d 2025-03-01 laptop/Bulk/cur/*
	synchronize laptop || synchronize laptop
}

pull() {
	synchronize desktop
	diff <(maildirs laptop) <(maildirs desktop) >&2
	echo "> another machine" && maildirs desktop
}
