//go:build linux

package main

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"granary/bench/report"
)

// The measurements. The bound is the time of one copy on the uplink.
const (
	putSeconds      = "PUT, s"
	putTime         = "PUT, multiples of the bound"
	copiesTime      = "PUT until all copies exist, multiples of the bound"
	putCPU          = "PUT, CPU s of all nodes"
	uplinkBytes     = "PUT, uplink bytes per byte"
	uploadPing      = "PUT, median ping meanwhile, ms"
	smallPutLatency = "PUT, median small PUT meanwhile, ms"
	againBytes      = "PUT of known content, uplink bytes per byte"
	sourcesSeconds  = "PUT of Go sources, s"
	sourcesCPU      = "PUT of Go sources, CPU s of all nodes"
	sourcesBytes    = "PUT of Go sources, uplink bytes per byte"
	sourcesSpace    = "PUT of Go sources, bytes on all disks per byte"
	repairPing      = "repair, median ping from a serving zone, ms"
	repairSeconds   = "repair, s"
	idleMegabytes   = "traffic of an idle node, MB a day"
	awsRetried      = "aws s3 cp needs a retry (1 is yes)"
	awsSeconds      = "aws s3 cp without a retry, s"
	routerLateness  = "error of the network emulation, p99 ms"
)

// nameRate returns the name under which the results of all trials at an uplink rate are recorded.
func nameRate(mbit int) string { return fmt.Sprint(mbit, " Mbit/s") }

// formatResults returns the results as Markdown, and an error for each missed target. The ratios are the targets for
// the times of the two large PUTs, relative to the earlier build.
func formatResults(r *report.Results, putRatio, sourcesRatio float64) (page string, missed error) {
	home := []report.Target{
		report.AtMost(putTime, 1.2),
		report.AtMost(putTime, putRatio).Times(report.Before),
		report.AtMost(putTime, 0.7).Times(report.Garage),
		report.AtMost(uplinkBytes, 1.12),
		report.AtMost(againBytes, 0.05),
		report.AtMost(uploadPing, 60),
		report.AtMost(smallPutLatency, 75),
		report.AtMost(sourcesSeconds, sourcesRatio).Times(report.Before),
		report.AtMost(sourcesSeconds, 0.666).Times(report.Garage),
		report.AtMost(sourcesSpace, 1.1).Times(report.Garage),
		report.AtMost(repairPing, 50),
		// The target is no increase. The margin is for periodic messages that straddle the ends of the measurement.
		report.AtMost(idleMegabytes, 1.02).Times(report.Before),
	}
	aws := []report.Target{report.AtMost(awsRetried, 0)}

	// Parallel trials end in any order.
	slices.SortStableFunc(r.Rows, func(a, b report.Row) int {
		return cmp.Or(a.Size-b.Size, cmp.Compare(a.Measurement, b.Measurement), cmp.Compare(a.System, b.System))
	})
	page = "# Results of the uplink experiment\n\nWritten by `make uplink`; see [README.md](README.md).\n" +
		r.FormatNotes("") +
		r.FormatSection(nameRate(homeMbit), "Objects of 24 MiB. The bound is the time of one copy.", home) +
		r.FormatSection(nameRate(awsMbit), "The AWS CLI uploads 100 MB.", aws) +
		"\n## All rates\n\nObjects of 8 to 256 MiB.\n\n" +
		r.FormatOverview(report.Overview{
			Title:   "uplink",
			Columns: []string{putTime, uplinkBytes, uploadPing},
			Others:  r.ListOthers(),
		})
	return page, errors.Join(r.CheckTargets(nameRate(homeMbit), home), r.CheckTargets(nameRate(awsMbit), aws))
}
