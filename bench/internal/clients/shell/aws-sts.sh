# The AWS command line with temporary credentials, which it obtains anew for each step.
source "$SOURCE/shell/aws.sh"

s3() (
	credentials=$("$CACHE/tools/bin/aws" sts assume-role --role-arn arn:aws:iam::000000000000:role/self \
		--role-session-name test --query 'Credentials.[AccessKeyId,SecretAccessKey,SessionToken]' --output text)
	read -r AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY AWS_SESSION_TOKEN <<<"$credentials"
	export AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY AWS_SESSION_TOKEN
	"$CACHE/tools/bin/aws" s3 "$@"
)
