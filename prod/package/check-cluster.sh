# The part of check.sh that follows the cluster tutorial, changes the disks of that cluster, and resets and replaces
# nodes. For a dead disk, a dead node and a full disk, it runs the commands that the program prints.

# follow NAME NUMBERS [SED_SCRIPT] runs steps of $section in $page on a machine. The script fills in placeholders.
follow() { on "$1" "$(steps "$page" "$section" "$2" | sed "${3:-}")"; }

# await_output NAME COMMANDS TEXT repeats commands until they print a text, which $page must show too.
await_output() {
	grep -qF "$3" "docs/$page.md" || { echo "docs/$page.md no longer shows: $3"; exit 1; }
	for _ in {1..180}; do
		on "$1" "$2" &>"$work/output" || true
		if grep -qF "$3" "$work/output"; then cat "$work/output"; return; fi
		sleep 1
	done
	cat "$work/output"
	echo "this did not print \"$3\": $2"
	exit 1
}

# await_step NAME NUMBER TEXT does the same for a step.
await_step() { await_output "$1" "$(steps "$page" "$section" "$2")" "$3"; }

await_health() { await_output "$1" 'granary status' 'health   healthy'; }

# plug_in NAME PATH mounts an empty disk, which belongs to root as a new file system does.
plug_in() { on "$1" "mkdir -p $2; mount -t tmpfs -o mode=755,size=4T none $2"; }

# await_advice NAME COMMANDS START repeats commands until they suggest one with the given start, and prints that.
await_advice() {
	for _ in {1..180}; do
		on "$1" "$2" &>"$work/output" || true
		if grep -om1 "$3[^\`]*" "$work/output" >"$work/advice"; then
			cat "$work/output" >&2
			head -1 "$work/advice"
			return
		fi
		sleep 1
	done
	cat "$work/output" >&2
	echo "echo 'this did not suggest $3: $2' >&2; exit 1"
}

# paste NAME COMMAND runs a command on a terminal, and answers its questions with yes.
paste() { on "$1" "answer_yes $(printf %q "$2")"; }

invite() { on "$1" "granary node invite ${*:2}" | grep -o 'granary-join-[^ ]*'; }

tutorial() {
	local page=tutorial/cluster section='2. Create the cluster' tokens
	boot paris 10.9.0.1
	boot lyon 10.9.0.2
	boot lille 10.9.0.3
	SECONDS=0
	follow paris 1 | tee "$work/told"
	mapfile -t tokens < <(grep -o 'granary-join-[^ ]*' "$work/told")
	follow lyon 2 "s/TOKEN1/${tokens[0]}/"
	follow lille 3 "s/TOKEN2/${tokens[1]}/" | tee "$work/told"
	[ -n "${ONLY:-}" ] || browse lille $page "$section" 10 600

	section='3. Store a file'
	await_step paris 1 'survives the loss of: any zone'
	follow paris '[23]'

	section='4. See it survive a failure'
	follow lille 1
	await_output paris 'granary status' 'degraded: node lille is offline'
	follow paris 2
	follow lille 3
	await_health paris
	follow paris 4 | grep 'intact: every verified object has 3 replicas'
}

change_disks() {
	local page=how-to/disks section='Add a disk'
	local expect_blocks='[ "$(du -sm --exclude snapshot /mnt/disk1 | cut -f1)" -ge 20 ]'
	on paris 'head -c 20M /dev/urandom >files/large; granary import files photos'

	echo "-- $section"
	on paris 'mkdir /mnt/disk1; refuse granary disk add /mnt/disk1 --yes 2>&1 | grep "no disk of its own is mounted"'
	plug_in paris /mnt/disk1
	paste paris "$(steps $page "$section" 2)"
	on paris '
		granary disk list | grep "^/mnt/disk1/granary .* ok$"
		granary layout show | grep -E "paris +4\.[0-9] TB"
		[ "$(stat -c %U:%a /etc/granary/granary.toml /mnt/disk1/granary | xargs)" = "root:644 granary:700" ]'
	await_health paris

	section='Drain a disk'
	echo "-- $section"
	follow paris 1
	await_step paris 2 'drain of /var/lib/granary/blocks: finished'
	follow paris 3
	await_health paris
	on paris "$expect_blocks"

	section='Replace a failed disk'
	echo "-- $section"
	on paris 'umount --lazy /mnt/disk1'
	local advice
	advice=$(await_advice paris 'sudo granary status' 'sudo granary disk replace')
	await_advice lyon 'sudo granary status' "$advice"
	on paris "refuse $advice --yes 2>&1 | grep 'mount it at /mnt/disk1,'"
	plug_in paris /mnt/disk1
	paste paris "$advice"
	await_step paris 4 'health   healthy'
	on paris 'granary verify --full --wait' | grep 'intact: every verified object has 3 replicas'
	on paris "$expect_blocks"

	section='Replace the disk of the data directory'
	echo "-- $section"
	on paris 'granary snapshot create; systemctl stop granary'
	plug_in paris /var/lib/granary
	follow paris '[1-3]' "s/TOKEN/$(invite lyon --replace paris --yes)/"
	await_health paris

	echo "-- a disk outside the sandbox: the check agrees with the start, before and after the remedy"
	plug_in lyon /media/disk2
	on lyon '
		refuse granary disk add /media/disk2 --yes 2>&1 | grep ReadWritePaths=-/media/disk2/granary
		install -d -o granary /media/disk2/granary
		set_data_key "disks = [\"/var/lib/granary/blocks\", \"/media/disk2/granary\"]"
		refuse granary config check 2>&1 | grep ReadWritePaths=-/media/disk2/granary
		refuse systemctl restart granary
		journalctl --sync; journalctl --no-pager -u granary | grep ReadWritePaths
		mkdir /etc/systemd/system/granary.service.d
		cat >/etc/systemd/system/granary.service.d/override.conf
		systemctl daemon-reload
		granary config check
		systemctl restart granary' < <(grep -A1 -Fx '[Service]' docs/$page.md)
	await_health lyon
}

reset_node() {
	local page=how-to/recover section='Reset a node'
	on lille 'systemctl stop granary; rm /var/lib/granary/metadata.db; refuse systemctl start granary'
	await_step paris 1 'degraded: node lille is offline'
	follow lille '[34]' "s/TOKEN/$(invite paris)/"
	await_step lille 5 'health   healthy'
	on lille 'granary verify --full --wait'
}

# replace_node loses a machine, and installs another with the same name and address.
replace_node() {
	local page=tutorial/cluster advice
	shut_down lille
	advice=$(await_advice paris 'sudo granary status' 'sudo granary node invite --replace')
	paste paris "$advice" | tee "$work/told"

	boot successor 10.9.0.3
	# Its owner has installed and started granary before reading the advice, so the node has no address yet.
	on successor 'hostname lille; apt install ./granary_*.deb; systemctl start granary'
	on successor "$(grep -E 'sudo .*(apt|sed|systemctl) ' "$work/told" | sed s/HOST/lille.example.org/)"
	paste successor "$(grep -o 'sudo granary join .*' "$work/told")" | tee "$work/joined"
	grep -q 'Node lille .* has been replaced' "$work/joined"
	await_health paris
	on paris 'granary verify --full --wait' | grep 'intact: every verified object has 3 replicas'
}

# fill_disk fills the only disk of a single node, whose encryption key only root and the service can read.
fill_disk() {
	local page=how-to/disks advice
	boot pantry 10.9.0.12
	on pantry '
		mkdir /var/lib/granary; mount -t tmpfs -o size=420M none /var/lib/granary
		apt install ./granary_*.deb
		(umask 077; granary config keygen >/etc/granary/encryption.key)
		mkdir /etc/systemd/system/granary.service.d
		cat >/etc/systemd/system/granary.service.d/override.conf
		systemctl daemon-reload; systemctl enable --now granary
		granary init --replicas 1 --zone home
		granary key create me >/dev/null; granary bucket create photos
		mkdir files; for i in {1..200}; do head -c 900K /dev/urandom >files/$i; done
		refuse granary import files photos' < <(grep -A2 -Fx '[Service]' docs/how-to/encryption-at-rest.md)

	advice=$(await_advice pantry 'sudo granary status' 'sudo granary disk add')
	plug_in pantry /mnt/disk1
	paste pantry "${advice% *} /mnt/disk1"
	on pantry 'granary import files photos'
	await_health pantry
	on pantry 'systemctl stop granary; granary check --blocks'
}

move_into_service() {
	local page=how-to/install section='Move a node into the service'
	boot desk 10.9.0.11
	on desk '
		dpkg-deb --extract granary_*.deb unpacked; PATH=$PWD/unpacked/usr/bin:$PATH
		granary init --replicas 1 --zone home &>log &
		until grep -qs "This process is the node" log; do kill -0 $!; sleep 1; done
		granary key create me >/dev/null; granary bucket create kept
		kill $!; wait'
	follow desk 1
	on desk "refuse granary status 2>&1 | grep '$section'"
	follow desk '[2-4]' | grep '^kept '
}

cluster() {
	echo "== The cluster tutorial"
	tutorial
	echo "== Disks"
	change_disks
	echo "== Reset of a node"
	reset_node
	echo "== A dead node"
	replace_node
	echo "== A full disk"
	fill_disk
	echo "== A node that was started by hand"
	move_into_service
}
