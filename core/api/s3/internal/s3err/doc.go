// Package s3err defines the error responses of S3, and maps the errors of the lower layers to them.
package s3err
