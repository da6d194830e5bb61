# restic: a repository for each prefix. To move one, its snapshots are copied.
export RESTIC_PASSWORD=password RESTIC_FROM_PASSWORD=password RESTIC_CACHE_DIR=$PWD/cache
repository() { echo "s3:$AWS_ENDPOINT_URL/$BUCKET/$1"; }
restic() { "$CACHE/bin/restic" --quiet --repo "$(repository "$1")" "${@:2}"; }

version() { "$CACHE/bin/restic" version | sed 's/restic \([^ ]*\).*/\1/'; }
put() { restic "$2" init && cd "$1" && restic "$2" backup .; }
list() { restic "$1" ls --long latest | sed -n 's|^-[^/]*/||p'; }
get() { restic "$1" check --read-data && restic "$1" restore latest --target "$2"; }
move() { copy "$1" "$2" && delete "$1"; }
copy() {
	restic "$2" init --copy-chunker-params --from-repo "$(repository "$1")"
	restic "$2" copy --from-repo "$(repository "$1")"
}
delete() {
	restic "$1" forget --prune --unsafe-allow-remove-all --tag ''
	"$SOURCE/shell/main.sh" rclone delete "$1" # the empty repository
}
recover() {
	"$GRANARY" object restore "$BUCKET" --prefix "$2/" --at "$1" --delete-newer
	get "$2" "$3"
}
