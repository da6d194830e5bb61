// Package multipart implements S3 multipart uploads.
package multipart
