# s3cmd.
host=${AWS_ENDPOINT_URL#http://}
s3cmd() {
	"$CACHE/tools/bin/s3cmd" --config /dev/null --no-ssl --host "$host" --host-bucket "$host" --no-progress \
		--access_key "$AWS_ACCESS_KEY_ID" --secret_key "$AWS_SECRET_ACCESS_KEY" --region "$AWS_REGION" "$@"
}

version() { s3cmd --version | sed 's/s3cmd version //'; }
put() { s3cmd put --recursive "$1/" "s3://$BUCKET/$2/"; }
list() { s3cmd ls --recursive "s3://$BUCKET/$1/" | sed "s|^.*s3://$BUCKET/$1/||"; }
get() { mkdir -p "$2" && s3cmd get --recursive "s3://$BUCKET/$1/" "$2/"; }
move() { s3cmd mv --recursive "s3://$BUCKET/$1/" "s3://$BUCKET/$2/"; }
copy() { s3cmd cp --recursive "s3://$BUCKET/$1/" "s3://$BUCKET/$2/"; }
delete() { s3cmd del --recursive "s3://$BUCKET/$1/"; }
