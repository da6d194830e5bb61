// Package objects implements the S3 operations that read, write, copy, delete and list objects, and their tags
// and locks.
package objects
