package config

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"granary/core/lib/pace"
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

// ParseRate converts a rate to bytes per second. It is a Size followed by "bit/s", or by an optional "/s" for
// bytes. It refuses "Mb", which can mean either.
func ParseRate(text string) (int64, error) {
	amount, inBits := strings.CutSuffix(text, "bit/s")
	if !inBits {
		amount = strings.TrimSuffix(text, "/s")
	}
	size, err := ParseSize(amount)
	switch {
	case err != nil || strings.HasSuffix(strings.TrimSpace(amount), "b") || (inBits && strings.HasSuffix(amount, "B")):
		return 0, fmt.Errorf("rate %.40q: expected bits or bytes per second, such as 8Mbit/s or 1MB/s, or off", text)
	case inBits:
		return int64(size) / 8, nil
	}
	return int64(size), nil
}
