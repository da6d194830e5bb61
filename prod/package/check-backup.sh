# The part of check.sh that follows docs/how-to/backup.md and docs/how-to/backup-security.md.

# backup_tools defines functions for the commands on a machine.
backup_tools='
	await() { for _ in {1..120}; do ! "$@" || return 0; sleep 1; done; false; }
	warns() { { granary status --json || true; } | grep "\"kind\": \"$1"; }
	editor() { cat settings >>"$1"; }
	sudo() { "$@"; } # so that it finds that function
	configure() { printf "%s\n" "GRANARY_PASSPHRASE=$passphrase" "GRANARY_BACKUP_DESTINATION=$1" "${@:2}" >settings; }
	passphrase="not \$for a; shell"
	unlock() { GRANARY_PASSPHRASE=$passphrase "$@"; }
	add_photo() {
		granary key create me >/dev/null
		granary bucket create photos --owner me
		mkdir files; head -c 300000 /dev/urandom >files/cat.jpg
		granary import files photos --skip dates
	}
	new_disk() { mkdir -p /mnt/backup /disk/{empty,files,work}; mkdir -m 700 /disk/files/lost+found; attach; }
	# The disk is a tmpfs, which a backup would refuse without the overlay.
	attach() { mount -t overlay -o lowerdir=/disk/empty,upperdir=/disk/files,workdir=/disk/work disk /mnt/backup; }
	run_backup() { systemctl reset-failed; systemctl start granary-backup; refuse warns backup-; }
	# answer TEXT COMMAND types a line into the terminal of a command.
	answer() { echo "$1" | SHELL=/bin/bash script -qec "$2" /dev/null; }
	has_retention() { unlock granary backup retention /mnt/backup/granary | grep -F "is --keep $1 --keep-monthly $2."; }
	has_runs() { [ "$(unlock granary backup list /mnt/backup/granary | grep -o "^[0-9]*" | xargs)" = "$*" ]; }
	has_saved() { journalctl --no-pager -u granary-backup | grep "Saved run $1 "; }
	is_idle() { [ "$(systemctl is-active granary-backup)" = inactive ]; }
	# run_timer RUN makes the timer elapse now, and waits until its job has made that run.
	run_timer() {
		local folder=/run/systemd/system/granary-backup.timer.d
		systemctl is-enabled granary-backup.timer
		systemctl reset-failed
		mkdir $folder
		printf "%s\n" [Timer] OnActiveSec=1 AccuracySec=1 RandomizedDelaySec=0 >$folder/soon.conf
		systemctl stop granary-backup.timer; systemctl daemon-reload; systemctl start granary-backup.timer
		await has_saved "$1"; await is_idle
		rm -r $folder; systemctl daemon-reload
		refuse warns backup-
	}
	as_node() { setpriv --reuid granary --regid granary --init-groups "$@"; }

	# node_reads_passphrase looks for it in the settings and in a job, which waits for as long as the node is stopped.
	node_reads_passphrase() {
		local found=false
		job_has_passphrase() {
			local pid
			pid=$(systemctl show --value -p MainPID granary-backup)
			"$@" grep -qsaF "$passphrase" "/proc/$pid/environ"
		}
		systemctl reset-failed
		systemctl stop granary
		systemctl start --no-block granary-backup
		await job_has_passphrase || exit 1
		if job_has_passphrase as_node || as_node test -r /etc/granary/backup.env; then found=true; fi
		systemctl start granary granary-backup || exit 1
		$found
	}
	check_separation() {
		refuse node_reads_passphrase
		refuse as_node touch /mnt/backup/granary/planted
		refuse as_node mv /mnt/backup/granary /mnt/backup/moved
		refuse runuser -u nobody -- granary status --data /run/granary-backup
	}
'

backup_to_disk() {
	boot shed 10.9.0.4
	on shed "$(steps how-to/install 'One machine')"
	on shed "$backup_tools"'
		[ "$(systemctl show --value -p User granary-backup)" = granary-backup ]
		systemd-analyze verify granary-backup{.timer,.service,-failed.service,-proxy.socket,-proxy.service}
		add_photo; await warns backup-missing
		new_disk; configure /mnt/backup/granary'
	on shed "$backup_tools$(steps how-to/backup 'Back up every night')" </dev/null
	on shed "$backup_tools"'
		refuse warns backup-
		systemctl is-enabled granary-backup.timer
		check_separation

		echo "-- the timer adds a run after one by root"
		unlock granary backup create /mnt/backup/granary
		run_timer 4; has_retention 30 12
		unlock granary backup restore /mnt/backup/granary --to rescued; diff -r files rescued/photos

		echo "-- the disk is not mounted"
		umount /mnt/backup
		refuse systemctl start granary-backup
		warns backup-failed
		granary status >status || true
		grep "disk is mounted" status; refuse grep -e --new status
		[ -z "$(ls -A /mnt/backup)" ]
		refuse granary-backup-setup --new
		[ -z "$(find /mnt/backup -type f)" ]
		attach; run_backup

		echo "-- a full disk is still pruned"
		unlock granary backup retention /mnt/backup/granary --keep 2
		mount -o remount,size=$(df --output=used /disk | tail -1 | tr -d " ")k /disk
		refuse systemctl start granary-backup
		warns backup-failed; has_runs 4 5
		mount -o remount,size=1G /disk; run_backup

		echo "-- the unit cannot start"
		mv /etc/granary/backup.env .
		refuse systemctl start granary-backup
		await warns backup-job-failed
		mv backup.env /etc/granary; run_backup

		dpkg --purge granary
		grep -F "$passphrase" /etc/granary/backup.env
		[ -z "$(find /etc/systemd/system /run/granary-backup -name "granary-backup?*" -o -name admin.sock)" ]'
}

backup_to_s3() {
	boot friend 10.9.0.5
	on friend "$(steps how-to/install 'One machine')"'
		sed -i "s/^listen = .127.0.0.1:3900.*/listen = \"10.9.0.5:3900\"\nallow_http = true/" /etc/granary/granary.toml
		systemctl restart granary'
	on friend "$(sed -n '/^```sh$/,/^```$/ { /^```$/q; /^granary/p }' docs/how-to/object-lock.md |
		sed 's/--compliance 30d/& --yes/')" >/dev/null
	local tools
	tools=$backup_tools$(on friend 'granary env --key backup')$'\n'

	boot flat 10.9.0.6
	on flat "$(steps how-to/install 'One machine')"
	on flat "$backup_tools add_photo"
	on flat "$tools"'
		configure http://10.9.0.5:3900/vault/nightly "GRANARY_BACKUP_KEY=$AWS_ACCESS_KEY_ID" \
			"GRANARY_BACKUP_SECRET=$AWS_SECRET_ACCESS_KEY"'
	on flat "$backup_tools$(steps how-to/backup 'Back up every night')" </dev/null
	on flat "$tools"'systemctl is-enabled granary-backup.timer; run_backup'

	echo "-- an attacker with the key of the backup overwrites and deletes its files"
	hash rclone || { echo "not checked: the rescue needs rclone"; return; }
	on flat "$tools"'
		rclone config create remote s3 provider=Other env_auth=true no_check_bucket=true endpoint=http://10.9.0.5:3900
		sleep 1; before=$(date -u +%FT%TZ); sleep 1 # versions are dated in whole seconds
		for file in $(rclone lsf -R --files-only remote:vault); do rclone copyto /etc/hostname "remote:vault/$file"; done
		rclone delete remote:vault
		refuse systemctl start granary-backup
		warns backup-failed
		export GRANARY_PASSPHRASE=$passphrase
		'"$(block 'Rescue a backup from its versions' 1 backup-security | sed 's/version-at .*/version-at $before/')"'
		diff -r files rescued-files/photos'
}

# backup_of_old_installation has the files of an installation of 0.4.0, whose backup ran as the node's user.
backup_of_old_installation() {
	boot cellar 10.9.0.10
	on cellar "$(steps how-to/install 'One machine')"
	on cellar "$backup_tools"'
		rm -r /etc/systemd/system/granary-backup{.service.d,-proxy.*}; systemctl daemon-reload
		add_photo; new_disk; chown granary /mnt/backup
		configure /mnt/backup/granary; editor /etc/granary/backup.env
		unlock as_node env -C / granary backup create /mnt/backup/granary --new
		systemctl enable --now granary-backup.timer

		echo "-- the upgrade keeps the user and the retention"
		/var/lib/dpkg/info/granary.postinst configure 0.4.0 | grep granary-backup-setup
		run_backup
		has_retention 30 0
		node_reads_passphrase

		echo "-- the separation refuses a directory that the node may need"
		as_node mkdir /mnt/backup/blocks
		refuse granary-backup-setup
		run_backup
		rmdir /mnt/backup/blocks

		'"$(block 'Separate the backup from the node' 1 backup-security)"'
		check_separation
		dpkg -i granary_*.deb
		check_separation
		unlock granary backup check /mnt/backup/granary' </dev/null
}

# backup_passphrase makes the mistakes by which a backup gets another passphrase than its owner has.
backup_passphrase() {
	boot study 10.9.0.12
	on study "$(steps how-to/install 'One machine')"
	on study "$backup_tools"'
		add_photo; new_disk
		own="Anna'\''s garden has nine old trees" quote=\'\''

		echo "-- a new backup is refused if systemd would change its passphrase"
		passphrase=$quote$own$quote configure /mnt/backup/granary; cp settings /etc/granary/backup.env
		refuse granary-backup-setup --new 2>told; grep apostrophe told
		[ ! -e /mnt/backup/granary ]

		echo "-- the set-up ends with the copy of the owner"
		passphrase="Annas garden has nine old trees$quote" configure /mnt/backup/granary
		cp settings /etc/granary/backup.env
		refuse answer "$own" "granary-backup-setup --new" >told; grep "wrong passphrase" told
		has_saved 1

		echo "-- the job of an owner who is already affected warns, until the passphrase is changed"
		passphrase=$quote$own$quote configure /mnt/backup/granary; cp settings /etc/granary/backup.env
		systemctl start granary-backup
		{ granary status || true; } | grep change-passphrase
		granary backup change-passphrase <<<"$own"
		[ "$(stat -c %U:%a /etc/granary/backup.env)" = root:600 ]
		run_backup
		answer "$own" granary-backup-setup >told; grep "opens the backup" told'
}

# backup_across_shutdown changes the retention of a job, and shuts its machine down during a run.
backup_across_shutdown() {
	boot porch 10.9.0.11
	on porch "$(steps how-to/install 'One machine')"
	on porch "$backup_tools add_photo; new_disk; configure /mnt/backup/granary GRANARY_BACKUP_KEEP=4"
	on porch "$backup_tools$(steps how-to/backup 'Back up every night')" </dev/null
	on porch "$backup_tools"'
		run_timer 2
		run_timer 3; has_retention 4 12
		check_separation

		echo "-- a shorter retention waits for its confirmation"
		sed -i s/KEEP=4/KEEP=3/ /etc/granary/backup.env
		systemctl start granary-backup
		warns backup-retention
		{ granary status --json || true; } | grep "stored retention .* still applies"
		has_runs 2 3 4 5
		unlock granary backup retention /mnt/backup/granary --keep 3

		echo "-- the machine is shut down during a run"
		# The first three packs can arrive together. With fewer files, the run might by then be committing, and finish.
		for i in {1..70}; do head -c 2M /dev/urandom >files/$i.jpg; done
		granary import files photos --skip dates
		echo "GRANARY_BACKUP_FLAGS=--rate 2M" >>/etc/granary/backup.env
		systemctl start --no-block granary-backup
		has_large_pack() { find /mnt/backup/granary/p -name "*.f" -size +10M | grep .; }
		await has_large_pack'
	shut_down porch
	power_on porch 10.9.0.11
	on porch "$backup_tools"'
		attach; systemctl start granary
		warns backup-failed; warns backup-job-failed # only the job itself can have reported these so soon
		has_runs 2 3 4 5
		unlock granary backup list /mnt/backup/granary | grep -i unfinished
		sed -i /--rate/d /etc/granary/backup.env
		run_timer 6; has_runs 4 5 6
		check_separation

		unlock granary backup check /mnt/backup/granary
		unlock granary backup restore /mnt/backup/granary --to rescued; diff -r files rescued/photos

		echo "-- the confirmation of a shorter retention ends its warning"
		echo GRANARY_BACKUP_KEEP=2 >>/etc/granary/backup.env
		systemctl reset-failed; systemctl start granary-backup
		warns backup-retention
		unlock granary backup retention /mnt/backup/granary --keep 2
		refuse warns backup-'
}

backup() {
	echo "== Backup across a shutdown"
	backup_across_shutdown
	echo "== Backup to a disk"
	backup_to_disk
	echo "== Backup to S3"
	backup_to_s3
	echo "== The passphrase of a backup"
	backup_passphrase
	echo "== Backup with the files of an installation of 0.4.0"
	backup_of_old_installation
}
