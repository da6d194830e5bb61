// Package datacmd implements the commands that read and write data through S3 and K2V: object, website, import
// and k2v.
package datacmd
