// Package backend declares the object operations and the quota checks that the S3 handlers use.
package backend
