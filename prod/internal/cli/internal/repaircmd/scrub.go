package repaircmd

import (
	"granary/core/api/admin"
	"granary/core/api/admin/repairapi"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

type scrubStartCmd struct{}

// Run starts a scrub, which checks every block and row on this node and repairs corruption.
func (scrubStartCmd) Run(a *app.App) error {
	return app.CallAndPrint(a, admin.StartScrub, nil, func(s repairapi.ScrubStatus) {
		a.Printf("scrub started; see granary scrub status and granary job list\n")
	})
}

type scrubStatusCmd struct{}

// Run shows the results of the node's current or last scrub.
func (scrubStatusCmd) Run(a *app.App) error {
	return app.CallAndShow(a, admin.GetScrubStatus, nil, printScrubStatus)
}

func printScrubStatus(a *app.App, s repairapi.ScrubStatus) {
	switch {
	case s.Current == nil && s.Last == nil:
		a.Printf("this node has not been scrubbed yet: a scrub runs every 14 days, or with granary scrub start\n")
	case s.Current == nil:
		printScrubPass(a, "last scrub", s.Last)
	case s.Current.NamesOnly:
		printScrubPass(a, "file name check after a disk change", s.Current)
		if s.Last != nil {
			a.Printf("\n")
			printScrubPass(a, "last scrub", s.Last)
		}
	default:
		printScrubPass(a, "current scrub", s.Current)
	}
	for _, d := range s.Drains {
		a.Printf("\ndrain of %s: %s\n", d.Name, d.State)
	}
}

func printScrubPass(a *app.App, title string, p *repairapi.ScrubPass) {
	state := "in progress: see granary job list"
	if p.Ended != nil {
		state = "finished " + display.Time(*p.Ended)
	}
	a.Printf("%s: started %s, %s\n", title, display.Time(p.Started), state)
	a.Printf("missing  %d\nrepaired %d\n\n", p.Missing, p.Repaired)
	t := a.NewTable("DISK", "CHECKED", "READ", "CORRUPT", "UNKNOWN", "REMOVED", "ADOPTED", "MOVED", "STATE")
	for _, d := range p.Disks {
		state := "ok"
		if d.Failed != "" {
			state = d.Failed
		} else if d.ReadErrors > 0 {
			state = display.Count(int(d.ReadErrors), "read error")
		}
		t.AddRow(d.Name, d.Checked, display.Size(d.Bytes), d.Corrupt, d.Unknown, d.Removed, d.Adopted, d.Moved, state)
	}
	t.Flush("no disks")
}
