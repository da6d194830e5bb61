# git-annex with an S3 special remote. Sourced by main.sh; ../DESIGN.md says what the functions do.
version() { git annex version --raw; }
roundtrip() {
	git config --global user.name test && git config --global user.email test@example.org
	mkdir in && echo small >in/small && head -c 12M /dev/urandom >in/large
	git init --quiet annex && cp in/* annex && cd annex
	git annex init && git annex add . && git commit --quiet --message files
	git config annex.security.allowed-ip-addresses 127.0.0.1
	git annex initremote granary type=S3 encryption=none host=127.0.0.1 port="${AWS_ENDPOINT_URL##*:}" protocol=http \
		requeststyle=path bucket=annex partsize=6MiB
	git annex move --to granary
	[ ! -e large ]
	git annex get .
	cmp small ../in/small && cmp large ../in/large
}
