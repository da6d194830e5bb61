// Package mtime parses the modification time of a file in the metadata of its object.
//
// Last-Modified is the time of an upload, so rclone and the console store the file's own time in a header. Its value
// is a decimal number of Unix seconds with an optional fraction, such as 1560600000.25.
//
// Source: rclone's documentation of its S3 backend, "Modification times and hashes".
//
// This package is not public API, and may change at any time.
package mtime

import (
	"regexp"
	"strconv"
	"strings"
	"time"
)

// Header is the name of the metadata header, in lower case as S3 stores and returns it.
const Header = "x-amz-meta-mtime"

// lengthMax keeps a guest from storing more than a date in the header.
const lengthMax = 40

var decimalNumber = regexp.MustCompile(`^[-+]?(\d+\.?\d*|\.\d+)$`)

// Parse returns the time in a value of Header. Like rclone, it ignores digits beyond nanoseconds, and rejects an
// exponent and any time that does not fit into 64 bits of Unix nanoseconds.
func Parse(value string) (_ time.Time, ok bool) {
	if len(value) > lengthMax || !decimalNumber.MatchString(value) {
		return time.Time{}, false
	}
	const zeros = "000000000"
	seconds, fraction, _ := strings.Cut(value, ".")
	nanoseconds, err := strconv.ParseInt(seconds+(fraction + zeros)[:len(zeros)], 10, 64)
	if err != nil {
		return time.Time{}, false
	}
	return time.Unix(0, nanoseconds).UTC(), true
}
