package main

import (
	"granary/bench/internal/clients"
	"granary/bench/internal/damage"
	"granary/bench/internal/harddisk"
	"granary/bench/internal/harness"
	"granary/bench/internal/mail/compare"
	"granary/bench/internal/release"
	"granary/bench/internal/scale"
	"granary/bench/internal/soak"
)

// These subcommands use network namespaces, /proc or Debian's Dovecot.
func init() {
	commands = append(commands, []harness.Command{
		{Name: "clients", Main: clients.Main, Summary: "test popular S3 and mail clients, and third-party test suites"},
		{Name: "damage", Main: damage.Main, Summary: "start nodes on damaged directories, and follow their advice"},
		{Name: "harddisk", Main: harddisk.Main, Summary: "measure S3 requests, the scrub and starts on a hard disk"},
		{Name: harddisk.DeviceCommand, Main: harddisk.DeviceMain, Summary: "serve the emulated disk of harddisk"},
		{Name: "mail-sort", Main: compare.SortMain, Summary: "compare SORT and THREAD with Dovecot's"},
		{Name: "mail-compare", Main: compare.Main, Summary: "compare the MIME parsing of [FILE...] with Dovecot's"},
		{Name: "release", Main: release.Main, Summary: "run all checks of a release, and record their results"},
		{Name: "scale", Main: scale.Main, Summary: "measure requests, background jobs and idle nodes as a store grows"},
		{Name: "soak", Main: soak.Main, Summary: "check that resource usage stays flat under churn and restarts"},
	}...)
}
