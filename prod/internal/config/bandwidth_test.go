package config

import (
	"strings"
	"testing"
	"time"
)

func TestBandwidthLimitUnits(t *testing.T) {
	for text, want := range map[string]int64{
		"":              0,
		"off":           0,
		"8Mbit/s":       1e6,
		"2.5 Mbit/s":    312_500,
		"1Gbit/s":       125e6,
		"2M":            2e6,
		"2MB/s":         2e6,
		"512KiB/s":      512 << 10,
		"00:00,1Mbit/s": 125_000,
	} {
		loaded, err := Load(Sources{Flags: []FlagSetting{{"peers.download_limit", text, "--set"}}})
		if err != nil {
			t.Errorf("%q: %v", text, err)
			continue
		}
		upload, download, err := loaded.Peers.BandwidthLimits()
		if got := download.At(time.Time{}); got != want || err != nil || upload.At(time.Time{}) != 0 {
			t.Errorf("%q is %d bytes/s, error %v; want %d, for downloads only", text, got, err, want)
		}
	}
}

func TestInvalidBandwidthLimitIsRefused(t *testing.T) {
	for _, key := range []string{"peers.upload_limit", "peers.download_limit"} {
		for text, want := range map[string]string{
			"20Mb":       "can mean bits or bytes",
			"20Mbaud":    `unknown unit "Mbaud"`,
			"2MBbit/s":   "expected bits or bytes",
			"20":         "out of range",
			"0":          "out of range",
			"8:00,1M:2M": "expected bits or bytes",
			"25:00,1M":   "want HH:MM",
		} {
			_, err := Load(Sources{Flags: []FlagSetting{{key, text, "--set"}}})
			if err == nil || !strings.Contains(err.Error(), key) || !strings.Contains(err.Error(), want) {
				t.Errorf("%s = %q: error %v, want %q", key, text, err, want)
			}
		}
	}
}
