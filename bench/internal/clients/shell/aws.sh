# The AWS command line.
s3() { "$CACHE/tools/bin/aws" s3 "$@"; }
each() { s3 "$1" --recursive --only-show-errors "${@:2}"; }

version() { "$CACHE/tools/bin/aws" --version | sed 's/aws-cli.\([^ ]*\).*/\1/'; }
put() { each cp "$1" "s3://$BUCKET/$2"; }
list() { s3 ls --recursive "s3://$BUCKET/$1/" | sed "s|^[^ ]* [^ ]* *[0-9]* $1/||"; }
get() { each cp "s3://$BUCKET/$1" "$2"; }
move() { each mv "s3://$BUCKET/$1" "s3://$BUCKET/$2"; }
copy() { each cp "s3://$BUCKET/$1" "s3://$BUCKET/$2"; }
delete() { each rm "s3://$BUCKET/$1"; }
