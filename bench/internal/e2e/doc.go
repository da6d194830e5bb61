// Package e2e holds the end-to-end tests, which "make e2e" runs. They start real granary processes, drive them with
// real clients, kill them, and check what the clients observed. See package proctest for their flags.
//
// They always use minio-go, and also the AWS CLI, boto3, rclone, s3cmd, restic, mbsync and swaks. A test whose client
// is not installed is skipped.
package e2e
