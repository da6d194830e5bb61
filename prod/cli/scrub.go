package cli

import (
	"granary/core/api/admin"
	"granary/core/api/admin/repairapi"
)

type scrubStartCmd struct{}

// Run starts a scrub, which checks every block and row on this node and repairs corruption.
func (scrubStartCmd) Run(a *app) error {
	return callAndPrint(a, admin.StartScrub, nil, func(s repairapi.ScrubStatus) {
		a.printf("scrub started; see granary scrub status and granary job list\n")
	})
}

type scrubStatusCmd struct{}

// Run shows the results of the node's current or last scrub.
func (scrubStatusCmd) Run(a *app) error {
	return callAndPrint(a, admin.GetScrubStatus, nil, a.printScrubStatus)
}

func (a *app) printScrubStatus(s repairapi.ScrubStatus) {
	switch {
	case s.Current == nil && s.Last == nil:
		a.printf("this node has not been scrubbed yet: a scrub runs every 14 days, or with granary scrub start\n")
	case s.Current == nil:
		a.printScrubPass("last scrub", s.Last)
	case s.Current.NamesOnly:
		a.printScrubPass("file name check after a disk change", s.Current)
		if s.Last != nil {
			a.printf("\n")
			a.printScrubPass("last scrub", s.Last)
		}
	default:
		a.printScrubPass("current scrub", s.Current)
	}
}

func (a *app) printScrubPass(title string, p *repairapi.ScrubPass) {
	state := "in progress: see granary job list"
	if p.Ended != nil {
		state = "finished " + formatTime(*p.Ended)
	}
	a.printf("%s: started %s, %s\n", title, formatTime(p.Started), state)
	a.printf("missing  %d\nrepaired %d\n\n", p.Missing, p.Repaired)
	t := a.newTable("DISK", "CHECKED", "READ", "CORRUPT", "UNKNOWN", "REMOVED", "ADOPTED", "MOVED", "STATE")
	for _, d := range p.Disks {
		state := "ok"
		if d.Failed != "" {
			state = d.Failed
		}
		t.addRow(d.Name, d.Checked, formatSize(d.Bytes), d.Corrupt, d.Unknown, d.Removed, d.Adopted, d.Moved, state)
	}
	t.flush("no disks")
}
