# Functions for the client containers, which set KEY, SECRET and optionally REGION. Nothing here knows which store answers.
set -eu -o pipefail
export MC_HOST_store="http://$KEY:$SECRET@minio:9000"
echo 'the content' >/tmp/file

# expect TEXT COMMAND... checks that a command succeeds and prints a text, in any case.
expect() {
	local text=$1 output
	shift
	if output=$("$@" 2>&1) && echo "$output" | grep -iF -- "$text" >/dev/null; then return 0; fi
	echo "FAIL: $* should print $text, but printed: $output" >&2
	exit 1
}

# anonymous and signed take the arguments of curl, and print the response with its headers.
anonymous() { curl -sS --include --max-time 60 "$@"; }
signed() {
	anonymous --aws-sigv4 "aws:amz:${REGION:-us-east-1}:s3" --user "$KEY:$SECRET" \
		-H x-amz-content-sha256:UNSIGNED-PAYLOAD "$@"
}

# check_round_trip URL writes an object and reads it.
check_round_trip() {
	expect '200 OK' signed -T /tmp/file "$1"
	expect 'the content' signed "$1"
}

# check_browser_upload BUCKET/KEY sends the requests of a page from another origin that submits a presigned form.
check_browser_upload() {
	local origin='Origin: https://app.example.org' form
	expect access-control-allow-origin anonymous -X OPTIONS -H "$origin" -H 'Access-Control-Request-Method: POST' \
		"http://minio:9000/${1%%/*}/"
	form=$(mc share upload "store/$1" | sed -n 's,<FILE>,/tmp/file,; s/^Share: curl //p')
	expect access-control-allow-origin anonymous --fail -H "$origin" $form
	expect 'the content' mc cat "store/$1"
}
