// Package fscheck refuses a union of disks, and explains a failed start that was caused by a read-only, full or
// unsuitable file system.
package fscheck
