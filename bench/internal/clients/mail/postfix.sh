#!/usr/bin/env bash
# Runs the commands for Postfix and Rspamd in docs/how-to/mail.md, checks their effects, and prints the versions:
# postfix.sh GRANARY. It needs root. Everything runs in namespaces of its own, over disposable copies of /etc and /var,
# so no process and no change outlives it.
set -euo pipefail
[ $$ = 1 ] || exec unshare --mount --net --pid --fork --kill-child --mount-proc "$0" "$@"
granary=$(realpath "$1") guide=$(realpath "$(dirname "$0")/../../../../docs/how-to/mail.md") work=/mnt
exec 3>&1 >&2
unset "${!GRANARY_@}" http_proxy https_proxy all_proxy
mount -t tmpfs none $work
mount -t tmpfs none /run
for dir in etc var; do
	mkdir -p $work/$dir/{upper,work}
	mount -t overlay overlay -o "lowerdir=/$dir,upperdir=$work/$dir/upper,workdir=$work/$dir/work" /$dir
done
cd $work
trap '[ $? = 0 ] || tail -n 8 /var/log/postfix.log /var/log/rspamd/rspamd.log granary.log' EXIT

await() {
	for _ in {1..120}; do
		! "$@" >/dev/null 2>&1 || return 0
		sleep 1
	done
	echo "timed out: $*" && false
}
listens() { : <"/dev/tcp/127.0.0.1/$1"; }

# 192.0.2.1 is mail.example.org, and 192.0.2.2 is the mail server of example.net, which stores what it receives.
ip link set lo up
ip address add 192.0.2.1/32 dev lo
ip address add 192.0.2.2/32 dev lo
rm -f /etc/resolv.conf && echo "nameserver 127.0.0.1" >/etc/resolv.conf
install -d -o nobody sink
smtp-sink -u nobody -d $work/sink/ 192.0.2.2:25 10 &

# The guide's commands, without installation and without systemd.
sudo() { case $1 in apt | systemctl) ;; *) "$@" ;; esac }
block() {
	awk -v section="## $1" '/^## / { here = $0 == section } /^```$/ { on = 0 } here && on && i == 1
		/^```sh$/ { on = 1; i += here }' "$guide" | grep .
}
mkdir -p /etc/granary
cat >/etc/granary/granary.toml <<EOF
[mail]
host = "mail.example.org"
domains = ["example.org"]
lmtp_listen = "127.0.0.1:2424"
[web]
listen = "127.0.0.1:80"
EOF
eval "$(block 'Connect Postfix')"
eval "$(block 'Filter spam and sign mail')"

# Settings for this test only: addresses, logs, a text that counts as probable spam, and a quick start.
postconf -e inet_interfaces=127.0.0.1,192.0.2.1 inet_protocols=ipv4 mynetworks=127.0.0.0/8 relayhost= \
	default_transport=smtp maillog_file=/var/log/postfix.log
postconf -F '*/*/chroot=n'
printf '%s\n' 'enable_test_patterns = true;' 'disable_hyperscan = true;' >/etc/rspamd/local.d/options.inc
dnsmasq --no-resolv --no-hosts --address=/#/ --listen-address=127.0.0.1 --bind-interfaces \
	--mx-host=example.net,mx.example.net --host-record=mx.example.net,192.0.2.2 \
	--txt-record="mail._domainkey.example.org,$(grep -o '"[^"]*"' dkim-record.txt | tr -d '"' | paste -sd,)"
install -d -o _rspamd /run/rspamd
rspamd -u _rspamd -g _rspamd
newaliases
postfix start
"$granary" server --dev --data data --config /etc/granary/granary.toml >granary.log 2>&1 &
await "$granary" status --data data --ready
echo correct-horse-battery >password
"$granary" mail user add alice@example.org --data data --password-file password >/dev/null
await listens 11333

as_alice() { curl -sS -u alice@example.org:correct-horse-battery "$@"; }
has() { as_alice "imap://127.0.0.1:1143/$1?SUBJECT%20$2" | grep "SEARCH [0-9]"; }
from_outside() {
	swaks --silent 2 --server 192.0.2.1 --local-interface 192.0.2.2 --helo mx.example.net --from "$1@example.net" \
		--to alice@example.org --h-Subject "$2" --body "$3"
}
# signed waits until example.net has a message with a subject, and verifies its signature against the DNS record.
signed() { await grep -rq "^Subject: $1" sink && dkimverify <"$(grep -rl "^Subject: $1" sink)"; }

curl -sSf -H "Host: autoconfig.example.org" http://127.0.0.1/mail/config-v1.1.xml | grep "<port>1143</port>"
curl -sSf -H "Host: mail.example.org" http://127.0.0.1/ -o /dev/null \
	-d "address=alice@example.org&password=correct-horse-battery&action=SetVacation&subject=Away&text=Back+soon"
from_outside carol offer 'YJS*C4JDBQADN1.NSBN3*2IDNEN*GTUBE-STANDARD-ANTI-UBE-TEST-EMAIL*C.34X'
await has Junk offer
for subject in lunch dinner; do
	from_outside bob $subject "Shall we meet?"
	await has INBOX $subject
done
signed Away
printf 'From: alice@example.org\nTo: bob@example.net\nSubject: Yes\n\nGladly.\n' |
	as_alice smtp://127.0.0.1:1587 --crlf -T - --mail-from alice@example.org --mail-rcpt bob@example.net
signed Yes
[ "$(ls sink | wc -l)" = 2 ] || { echo "want one vacation reply and one message:" && grep -r ^Subject sink && false; }
echo "$(postconf -h mail_version), with Rspamd $(rspamd --version | grep -o '[0-9][0-9.]*' | head -1)" >&3
