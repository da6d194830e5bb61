// Package contentapi implements the admin operations with which backups read and restore object versions and K2V items,
// and with which an operator purges a bucket.
//
// They use the stores directly, because S3 can neither read nor write every attribute of a version. Bucket policies and
// import sources therefore do not apply. Backups keep the JSON forms of Version and Item, which may only gain fields.
//
// This package is not public API, and may change at any time.
package contentapi
