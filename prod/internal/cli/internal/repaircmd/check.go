package repaircmd

import (
	"fmt"

	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/internal/cli/internal/localnode"
	"granary/prod/internal/config"
	"granary/prod/internal/storage/datadir"
)

// Check is the command granary check.
type Check struct {
	Blocks bool `help:"Also read every block and verify its hash."`
	Leaks  bool `help:"Find leaked blocks. Only for clusters in which every node stores all buckets."`
}

// checkReport is the --json output of granary check.
type checkReport struct {
	MetadataBytes int64            `json:"metadata_bytes"`
	Records       int64            `json:"records"`
	Rows          map[string]int64 `json:"rows"`
	Blocks        int64            `json:"blocks"`
	BlockBytes    int64            `json:"block_bytes"`
	BlocksRead    bool             `json:"blocks_read"`
	Missing       int64            `json:"blocks_missing"`
	Unreferenced  int64            `json:"blocks_unreferenced"`
	Away          int64            `json:"blocks_offline"`
	Leftover      int64            `json:"files_left_over"`
	Faulty        int64            `json:"faulty"`
	Faults        []string         `json:"faults"`
}

// Run checks a stopped node's data directory, and fails if it finds corruption.
func (c Check) Run(a *app.App) error {
	node, err := localnode.Load(a, app.ConfigFlags{})
	if err != nil {
		return err
	}

	dir, err := node.Inspect(func(o *datadir.Options) { o.BypassCache = true })
	if err != nil {
		return err
	}
	defer dir.Close()
	found, err := dir.Check(a.Ctx, datadir.CheckOptions{Content: c.Blocks, Leaks: c.Leaks})
	if err != nil {
		return err
	}

	r := checkReport{
		MetadataBytes: found.Metadata.FileBytes,
		Records:       found.Records,
		Rows:          map[string]int64{},
		Blocks:        found.Blocks.Blocks,
		BlockBytes:    found.Blocks.Bytes,
		BlocksRead:    c.Blocks,
		Missing:       found.Blocks.Missing,
		Away:          found.Blocks.Away,
		Unreferenced:  found.Blocks.Unreferenced,
		Leftover:      found.Blocks.Leftover,
		Faulty:        found.Faulty,
		Faults:        append([]string{}, found.Faults...),
	}
	for _, t := range found.Rows {
		r.Rows[t.Table] = t.Rows
	}

	err = a.PrintResult(r, func() { printCheckReport(a, found, c.Blocks) })
	if err == nil && found.Refusal != nil {
		return found.Refusal
	}
	if err == nil && r.Faulty > 0 {
		err = fmt.Errorf("%s in %s: see docs/how-to/recover.md", display.Count(int(r.Faulty), "error"),
			node.Data.Dir)
	}
	return err
}

// printCheckReport prints the result of granary check as text.
func printCheckReport(a *app.App, found *datadir.CheckResult, blocksRead bool) {
	a.Printf("metadata  %s, %d records", config.Size(found.Metadata.FileBytes).FormatRounded(), found.Records)
	for i, t := range found.Rows {
		sep := ", "
		if i == 0 {
			sep = ": "
		}
		a.Printf("%s%d %s", sep, t.Rows, t.Table)
	}

	how := "contents not verified (use --blocks)"
	if blocksRead {
		how = display.Choose(found.Faulty == 0, "all contents verified", "contents checked; see the errors below")
	}
	if found.NoDisk {
		how = "the disk could not be read"
	}
	b := found.Blocks
	a.Printf("\nblocks    %d of %s, %s\n", b.Blocks, config.Size(b.Bytes).FormatRounded(), how)
	for _, note := range []struct {
		n    int64
		text string
	}{
		{b.Missing, "%s missing on this node\n"},
		{b.Away, "%s not on any active disk, possibly on a disk that is out of use\n"},
		{b.Unreferenced, "%s without references\n"},
		{b.Leftover, "%s in files left over from an interrupted write\n"},
	} {
		if note.n > 0 {
			a.Printf("          "+note.text, display.Count(int(note.n), "block"))
		}
	}

	for _, fault := range found.Faults {
		a.Printf("error     %s\n", fault)
	}
	switch {
	case found.Faulty > int64(len(found.Faults)):
		a.Printf("          and %d more\n", found.Faulty-int64(len(found.Faults)))
	case found.Faulty == 0:
		a.Printf("clean\n")
	}
}
