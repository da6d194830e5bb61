# s3fs, which mounts a bucket as a folder.
export AWSACCESSKEYID=$AWS_ACCESS_KEY_ID AWSSECRETACCESSKEY=$AWS_SECRET_ACCESS_KEY
mounted() {
	mkdir -p mount
	s3fs "$BUCKET" mount -o "url=$AWS_ENDPOINT_URL,use_path_request_style,endpoint=$AWS_REGION"
	trap 'cd "$HOME" && umount mount' EXIT
	cd mount
	"$@"
}

version() { s3fs --version | sed -n 's/.*V\([0-9.]*\).*/\1/p'; }
put() { mounted cp -r "$1" "$2"; }
list() { mounted find "$1" -type f -printf '%P\n'; }
get() { mounted cp -r "$1" "$2"; }
move() { mounted mv "$1" "$2"; }
copy() { mounted cp -r "$1" "$2"; }
delete() { mounted rm -r "$1"; }
