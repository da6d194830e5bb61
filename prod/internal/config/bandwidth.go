package config

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"granary/core/lib/pace"
	"granary/core/lib/phrase"
)

// BandwidthLimits returns the limits on the traffic to and from other zones. Their timetables are in the
// machine's time zone.
func (p Peers) BandwidthLimits() (upload, download pace.Timetable, err error) {
	upload, uploadErr := parseBandwidthLimit(p.UploadLimit)
	download, downloadErr := parseBandwidthLimit(p.DownloadLimit)
	return upload, download, errors.Join(uploadErr, downloadErr)
}

func parseBandwidthLimit(text string) (pace.Timetable, error) {
	return pace.ParseTimetable(text, time.Local, ParseRate)
}

func checkBandwidthLimit(text string) error {
	if _, err := parseBandwidthLimit(text); err != nil {
		return errors.New(strings.ReplaceAll(err.Error(), "\n", "; "))
	}
	return nil
}

// Rate is a number of bytes per second, written as ParseRate reads it.
type Rate Size

// ratePattern splits a rate into a size and a unit that says bits or bytes, and drops "per second".
var ratePattern = regexp.MustCompile(`(?is)^\s*(.*?)(bits?|bps)?\s*(?:/\s*s(?:ec)?)?\s*$`)

// ParseRate converts a rate to bytes per second. It is a Size, followed by "bit" or "bps" for bits, and by an optional
// "/s". It refuses "Mb", which can mean either.
func ParseRate(text string) (int64, error) {
	parts := ratePattern.FindStringSubmatch(text)
	amount, inBits := parts[1], parts[2] != "" && parts[2] != "Bps"
	size, err := phrase.ParseSize(amount)
	reason := ""
	switch {
	case err != nil:
		reason = errors.Unwrap(err).Error()
	case strings.HasSuffix(amount, "b") || (inBits && strings.HasSuffix(amount, "B")):
		reason = "its unit can mean bits or bytes"
	case inBits:
		return size / 8, nil
	default:
		return size, nil
	}
	return 0, fmt.Errorf("rate %.40q: %s; expected bits or bytes per second, such as 8Mbit/s or 1MB/s", text, reason)
}
