package diagnosis

import (
	"fmt"

	"granary/core/lib/phrase"
	"granary/core/service/health"
	"granary/core/service/warning"
)

const readErrorCause = "The drive or the file system has reported I/O errors. The data may be intact, and is " +
	"readable again as soon as the disk works."

// readErrorWarnings returns warnings about this node's disks that have failed to read data, and about the rows that are
// unavailable as a result.
func (h *Service) readErrorWarnings() (list health.Warnings) {
	addDisk := func(subject, disk, amount string) {
		list.Add(health.Warning{
			Kind:    warning.DiskReadErrors,
			Subject: subject,
			Title:   fmt.Sprintf("%s has failed to read at least %s", disk, amount),
			Cause:   readErrorCause,
			Remedy: health.ReadErrorRemedy + " Once the disk works, run `granary scrub start` on this node to " +
				"clear this warning.",
		})
	}
	for _, d := range h.Blocks.CorruptDisks() {
		if d.ReadErrors > 0 {
			addDisk(d.Name, describeBlockDisk(d.Name), phrase.Count(d.ReadErrors, "block"))
		}
	}
	if rows, _ := h.Tables.Repairer.CountReadErrors(); rows > 0 { // scrubWarnings reports the error
		addDisk("metadata", "the metadata disk of this node", phrase.Count(rows, "row"))
	}

	if rows := h.Tables.Repairer.CountRowsAwaitingDisk(); rows > 0 {
		list.Add(health.Warning{
			Kind:  warning.RowsReadErrors,
			Title: "some metadata of this node is unavailable because of read errors",
			Cause: fmt.Sprintf("No replica can supply at least %s. %s", phrase.Count(int64(rows), "row"),
				readErrorCause),
			Remedy: health.ReadErrorRemedy + "\nRun `granary lost list` to see which data is affected.",
		})
	}
	return list
}

// describeBlockDisk names the disk at a path, which is empty if the node has only one.
func describeBlockDisk(path string) string {
	if path == "" {
		return "the data disk of this node"
	}
	return "the disk at " + path
}
