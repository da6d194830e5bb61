#!/usr/bin/env bash
# Runs the commands of the guides that need systemd, and checks their effects. Each machine is a systemd in its own
# namespaces, on a disposable overlay of this system's files. Needs root, Chromium, and the files that make check-package
# builds. If Postfix and swaks are installed, it also runs the commands of docs/how-to/mail.md; ONLY=mail runs only those.
# ONLY=upgrade runs only the upgrade and rollback of the package, ONLY=backup only check-backup.sh, and ONLY=cluster only
# check-cluster.sh. None of these needs Chromium.
set -euo pipefail
cd "$(dirname "$0")/../.."
cgroups=/sys/fs/cgroup
[ ! -d $cgroups/unified ] || cgroups=$cgroups/unified
cgroup=$cgroups/granary-check

if [ "${1:-}" != inside ]; then
	browser=(node chromium)
	[ -z "${ONLY:-}" ] || browser=()
	for tool in unshare nsenter ip curl apt dpkg "${browser[@]}" systemd-analyze /lib/systemd/systemd; do
		command -v $tool >/dev/null || { echo "not checked: $tool is missing"; exit 0; }
	done
	[ "$(id -u)" = 0 ] || { echo "not checked: this needs root"; exit 0; }
	mkdir $cgroup
	trap 'find $cgroup -depth -type d -exec rmdir {} +' EXIT
	unshare --mount --net --pid --fork --kill-child --mount-proc "$0" inside # the namespaces clean up on exit
	exit
fi

work=$(mktemp -d)
mount -t tmpfs none "$work"
ip link add lan type bridge
ip link set lan up
declare -A pid parent

# boot NAME ADDRESS creates a machine and starts it.
boot() {
	local root=$work/$1/root
	mkdir -p "$work/$1"/{root,upper,work}
	mount -t overlay overlay -o "lowerdir=/,upperdir=$work/$1/upper,workdir=$work/$1/work" "$root"
	cp bin/release/*_"$(dpkg --print-architecture)".deb "$root/root"
	printf '%s\n' '127.0.0.1 localhost' '10.9.0.1 paris.example.org' '10.9.0.2 lyon.example.org' \
		'10.9.0.3 lille.example.org' >"$root/etc/hosts"
	echo "$1" >"$root/etc/hostname"
	mkfifo "$root/booted"
	printf '%s\n' '[Service]' 'Type=oneshot' "ExecStart=sh -c 'echo >/booted'" >"$root/etc/systemd/system/booted.service"
	mkdir -p "$root/disk" # a second disk, which outlasts a shutdown
	mount -t tmpfs -o mode=755 none "$root/disk"
	power_on "$@"
}

# power_on NAME ADDRESS starts an existing machine.
power_on() {
	local root=$work/$1/root
	mkdir "$cgroup/$1" # in a shared one, stopping a service would wait for that of every other machine
	unshare --mount --net --pid --uts --ipc --fork --kill-child 9<>"$root/booted" bash -euc '
		echo $$ >'$cgroup'/$1/cgroup.procs
		exec unshare --cgroup bash -euc "
			ip link set lo up
			cd $0
			mount -t proc proc proc
			mount --bind proc/sys proc/sys
			mount -o remount,bind,ro proc/sys
			mount -t sysfs -o ro none sys
			mount -t cgroup2 none sys/fs/cgroup
			mount -t tmpfs -o mode=755 none run
			mount -t tmpfs none tmp
			mount -t tmpfs -o mode=755 none dev
			for device in null:1:3 zero:1:5 full:1:7 random:1:8 urandom:1:9 tty:5:0; do
				mknod -m 666 dev/\${device%%:*} c \$(cut -d: -f2- <<<\$device | tr : \" \")
			done
			mkdir dev/pts dev/shm
			mount -t devpts -o newinstance,ptmxmode=666 none dev/pts
			ln -s pts/ptmx dev/ptmx
			ln -s /proc/self/fd dev/fd
			mount --make-rshared /
			exec env -i container=check PATH=$PATH chroot . /lib/systemd/systemd --unit=booted.service --show-status=false"
	' "$root" "$1" &
	read -r <"$root/booted"
	parent[$1]=$!
	pid[$1]=$(pgrep -P $!)
	ip link add "$1" type veth peer name eth0 netns "${pid[$1]}"
	ip link set "$1" master lan up
	on "$1" "ip address add $2/24 dev eth0; ip link set eth0 up"
}

# shut_down NAME stops all units of a machine in their order, and waits until it is off.
shut_down() {
	ip link delete "$1"
	on "$1" 'systemctl start --no-block --job-mode=replace-irreversibly exit.target'
	wait "${parent[$1]}" || true
	find "$cgroup/$1" -depth -type d -exec rmdir {} +
}

# on NAME COMMANDS runs commands on a machine, as root.
on() {
	nsenter -t "${pid[$1]}" --all --root --wd env -i HOME=/root PATH=/usr/sbin:/usr/bin:/sbin:/bin \
		bash -euo pipefail -c 'trap "[ \$? = 0 ] || journalctl --no-pager -n 30 >&2" EXIT
			cd
			sudo() { if [ "$1" = -u ]; then runuser -u "$2" -- "${@:3}"; else env SUDO_USER=anna "$@"; fi; }
			export -f sudo
			answer_yes() { printf "yes\nyes\n" | SHELL=/bin/bash script -qec "$1" /dev/null | tr -d "\r"; }
			refuse() { if "$@"; then echo "this should have failed: $*" >&2; exit 1; fi; }
			set_data_key() {
				local file=/etc/granary/granary.toml
				grep -qFx "[data]" $file || echo "[data]" >>$file
				sed -i -e "/^${1%% *} =/d" -e "/^\[data\]/a $1" $file
			}'$'\n'"$2"
}

# block SECTION N PAGE prints the Nth block of commands in a section of a page.
block() {
	awk -v section="## $1" -v n="$2" '/^## / { here = $0 == section } /^```$/ { on = 0 }
		here && on && i == n; /^```sh$/ { on = 1; i += here }' "docs/how-to/$3.md" | grep .
}

# steps PAGE SECTION [NUMBERS] prints the commands in the numbered steps of a section, or in those whose number matches a
# pattern such as [1-3]. A setting in a block of TOML becomes a command that writes it to the section [data].
steps() {
	awk -v section="## $2" -v numbers="^${3:-[0-9]}[.]" '
		/^##/ { here = $0 == section }
		/^[^ ]/ { wanted = here && $0 ~ numbers }
		{ sub(/^ +/, "") }
		/^```/ { language = substr($0, 4) }
		wanted && language == "console" && sub(/^\$ /, "")
		wanted && language == "toml" && / = / { print "set_data_key \047" $0 "\047" }' "docs/$1.md" |
		grep . || echo "echo 'no commands in: $*' >&2; exit 1"
}

# browse NAME PAGE SECTION COMMANDS SECONDS opens the printed sign-in link in Chromium, in the machine's network, and
# uploads a file to a new bucket. It fails if the section has more than COMMANDS commands or took SECONDS or longer.
browse() {
	local typed=$SECONDS commands
	nsenter -t "${pid[$1]}" --net node bench/internal/console/first-bucket.js "$(grep -o 'http.*#sign-in.*' "$work/told")"
	commands=$(steps "$2" "$3" | wc -l)
	echo "== $3: $commands commands took $typed s; a bucket with a file was in the browser after $SECONDS s"
	((commands <= $4 && SECONDS < $5)) || { echo "want at most $4 commands, and less than $5 s"; exit 1; }
}

# mail runs the commands of docs/how-to/mail.md, with a certificate of its own in place of Let's Encrypt's.
mail() {
	boot post 10.9.0.8
	local tools='
		await() { for _ in {1..60}; do ! "$@" || return 0; sleep 1; done; false; }
		logged() { journalctl --no-pager | grep "$1"; }
		as_alice() { curl -sS --cacert /etc/cert -u alice@example.org:secret "$@"; }
		has() { as_alice "imaps://mail.example.org/INBOX?SUBJECT%20$1" | grep "SEARCH [0-9]"; }
		from_outside() { swaks --silent 2 --server 10.9.0.8 --from bob@example.net --to "$1" --h-Subject "$2"; }
	'
	on post '
		echo "10.9.0.8 mail.example.org" >>/etc/hosts
		openssl req -x509 -newkey ed25519 -nodes -subj /CN=mail.example.org -out /etc/cert -keyout /etc/key 2>/dev/null
		chmod 644 /etc/cert'
	on post "$(block 'Set up a mailbox' 1 mail | sed '/^\[web/,/^email/d
		/^sudo apt/a chown granary /etc/key
		s|^tls_cert.*|tls_cert = "/etc/cert"\ntls_key = "/etc/key"|')"
	on post "$(block 'Set up a mailbox' 2 mail)" <<<secret
	on post "$(block 'Connect Postfix' 1 mail | sed '/^sudo apt/d')"
	on post "$tools"'
		from_outside alice@example.org first; await has first
		{ from_outside nobody@example.org none || true; } | grep " 550 "
		printf "From: alice@example.org\nSubject: sent\n\ntext\n" | as_alice smtps://mail.example.org --crlf -T - \
			--mail-from alice@example.org --mail-rcpt alice@example.org --mail-rcpt root@localhost
		await has sent; await grep "^Subject: sent" /var/mail/root
		systemctl stop granary
		granary server --data /tmp/alone --set mail.lmtp_listen=127.0.0.1:2424 &>/dev/null & # in no cluster
		await granary status --data /tmp/alone >/dev/null
		from_outside alice@example.org later; await logged "status=deferred.* 451 "
		kill $!; wait; systemctl start granary; postqueue -f; await has later'
	on post "$(block 'Connect Postfix' 2 mail)"
	on post "$tools"'from_outside alice@example.org socket; await has socket; logged "/run/granary/lmtp.*status=sent"'
}

# upgrade moves a node to the package of the test-only feature level and back, and then upgrades it for good. Every
# stage writes objects, and reads those of all earlier stages.
upgrade() {
	boot attic 10.9.0.7
	cp bin/next/*.deb "$work/attic/root/root/next.deb"
	on attic "$(steps how-to/install 'One machine')"
	on attic '
		key=$(granary key create check --create-buckets --json --show-secret)
		field() { sed -n "s/.*\"$1\": \"\(.*\)\".*/\1/p" <<<"$key"; }
		s3() {
			curl -sSf --aws-sigv4 aws:amz:us-east-1:s3 --user "$(field id):$(field secret)" \
				-H "x-amz-content-sha256: UNSIGNED-PAYLOAD" "http://127.0.0.1:3900/$1" "${@:2}"
		}
		switch_to() { apt-get install -qq --allow-downgrades "$1"; systemctl restart granary; }
		# stage NAME PACKAGE LEVEL
		stage() {
			local version file
			version=$(dpkg-deb --field "$2" Version)
			echo "== $1: expecting version $version at feature level $3"
			granary version | grep -Fx "granary $version"
			granary status --ready --json | grep -F "\"version\": \"$version\""
			grep -x "level $3" /var/lib/granary/FORMAT
			grep -qx "# mine" /etc/granary/granary.toml
			mkdir -p "objects/$1"
			s3 "$1" -X PUT
			for size in 100 3000000; do
				head -c $size /dev/urandom >"objects/$1/$size"
				s3 "$1/$size" -T "objects/$1/$size"
			done
			for file in objects/*/*; do s3 "${file#objects/}" | cmp - "$file"; done
		}
		check_store() { systemctl stop granary; runuser -u granary -- env -C / granary check; }
		this=$(echo ./granary_*.deb) next=./next.deb
		level=$(granary version | sed -n "s/^feature level: *//p")
		dpkg --compare-versions "$(dpkg-deb --field $this Version)" lt "$(dpkg-deb --field $next Version)"
		echo "# mine" >>/etc/granary/granary.toml

		stage installed $this $level
		switch_to $next; stage upgraded $next $level
		ls -d /var/lib/granary/snapshots/upgrade-*
		switch_to $this; stage rolled-back $this $level
		check_store
		switch_to $next; granary upgrade finish; stage finished $next $((level + 1))

		if switch_to $this; then echo "the old version started after the upgrade was finished"; exit 1; fi
		journalctl --sync
		journalctl --no-pager -u granary | grep "too old"
		systemctl stop granary
		switch_to $next; stage reinstalled $next $((level + 1))
		check_store'
}

source prod/package/check-cluster.sh
if [ "${ONLY:-cluster}" = cluster ]; then cluster; fi
[ "${ONLY:-}" != cluster ] || exit 0

source prod/package/check-backup.sh
if [ "${ONLY:-backup}" = backup ]; then backup; fi
[ "${ONLY:-}" != backup ] || exit 0

if [ "${ONLY:-}" != mail ]; then
	echo "== Upgrade and rollback"
	upgrade
fi
[ "${ONLY:-}" != upgrade ] || exit 0

echo "== Mail"
if hash postfix swaks; then mail; else echo "not checked: this needs Postfix and swaks"; fi
[ "${ONLY:-}" != mail ] || exit 0

echo "== One machine"
boot home 10.9.0.9
SECONDS=0
on home "$(steps how-to/install 'One machine')" | tee "$work/told"
browse home how-to/install 'One machine' 5 120

# The program tolerates the failure of some unusual system calls, so it would only be slower if the unit denied them.
allowed=$(on home 'systemctl show --property SystemCallFilter --value granary')
for call in $(grep -rhoP --include '*.go' --exclude '*_test.go' '\.SYS_\K\w+' prod); do
	grep -qiw "$call" <<<"$allowed" || { echo "granary.service denies the system call ${call,,}"; exit 1; }
done
on home '
	systemctl is-enabled granary
	granary status --ready
	systemd-analyze verify granary.service
	systemd-analyze security --no-pager --threshold=20 granary.service | tail -1
	key=$(granary key create check --create-buckets --json --show-secret)
	field() { sed -n "s/.*\"$1\": \"\(.*\)\".*/\1/p" <<<"$key"; }
	s3() {
		curl -sSf --aws-sigv4 aws:amz:us-east-1:s3 --user "$(field id):$(field secret)" \
			-H "x-amz-content-sha256: UNSIGNED-PAYLOAD" "$@"
	}
	s3 -X PUT http://127.0.0.1:3900/photos
	s3 -T /etc/hostname http://127.0.0.1:3900/photos/a
	systemctl reload granary
	systemctl restart granary
	granary status --ready >/dev/null
	s3 http://127.0.0.1:3900/photos/a | cmp - /etc/hostname
	curl -sSf http://127.0.0.1:3903/metrics | grep "^granary_ready 1"
	[ "$(ps -o user= -C granary)" = granary ]
	[ "$(granary complete -- bucket cr | cut -f1)" = create ]
	echo "# mine" >>/etc/granary/granary.toml
	dpkg -i granary_*.deb
	grep -q "^# mine" /etc/granary/granary.toml
	dpkg --purge granary
	[ ! -e /etc/granary ]
	refuse systemctl is-active granary
	[ -e /var/lib/granary/FORMAT ]'

echo "== all documented commands work"
