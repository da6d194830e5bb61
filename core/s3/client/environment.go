package client

// OverridingVariables lists the environment variables that AWS's SDKs and tools prefer to AWS_ENDPOINT_URL and an
// access key, or send along with it. Left from another store, they take a program there, or make its requests fail.
var OverridingVariables = []string{"AWS_PROFILE", "AWS_DEFAULT_PROFILE", "AWS_SESSION_TOKEN", "AWS_SECURITY_TOKEN",
	"AWS_CREDENTIAL_EXPIRATION", "AWS_ROLE_ARN", "AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ENDPOINT", "AWS_S3_ENDPOINT",
	"AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL_STS", "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS"}
