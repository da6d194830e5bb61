package repaircmd

import (
	"errors"
	"fmt"
	"slices"

	"granary/core/api/admin"
	"granary/core/api/admin/monitorapi"
	"granary/core/api/admin/repairapi"
	"granary/core/api/admin/route"
	"granary/core/service/diagnosis"
	"granary/core/service/health"
	"granary/core/service/verify"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/textfile"
)

// Verify is the command granary verify.
type Verify struct {
	Bucket string `arg:"" optional:"" help:"Bucket to verify (default: all)."`
	Full   bool   `xor:"mode" help:"Verify all objects in a background job, instead of a one-minute sample."`
	Wait   bool   `help:"With --full, wait for the result."`
	Last   bool   `xor:"mode" help:"Show the latest results and any running verification."`
	Cancel bool   `xor:"mode" help:"Cancel the verifications running on this node."`
	Check  string `xor:"mode" placeholder:"FILE" help:"Check the signature of a report saved with --json."`
}

// Run verifies the replicas of objects and K2V items. It returns an error unless the verdict is intact.
func (v Verify) Run(a *app.App) error {
	switch {
	case (v.Bucket != "" || v.Wait) && (v.Last || v.Cancel || v.Check != ""):
		return app.UsageError(errors.New("--last, --cancel and --check cannot be combined with a bucket or --wait"))
	case v.Check != "":
		return checkVerifyReportSignature(a, v.Check)
	case v.Last:
		return printLastVerifications(a)
	case v.Cancel:
		return app.CallAndPrintSuccess(a, admin.CancelVerification, nil, "cancelled all verifications on this node\n")
	}

	var r *verify.Report
	in := repairapi.VerifyRequest{Bucket: v.Bucket, Full: v.Full}
	err := app.Call(a, admin.StartVerification, in, &r)
	if e, ok := errors.AsType[*route.Error](err); ok && e.Code == "verification_running" && v.Full && v.Bucket == "" {
		// node confirm-recovery starts one by itself.
		var now diagnosis.Integrity
		if app.Call(a, admin.GetIntegrity, nil, &now) == nil && now.Full != nil && now.Full.Bucket == "" {
			fmt.Fprintln(a.Err, "a verification of all data is already running, so no other was started")
			r, err = now.Full, nil
		}
	}
	if err != nil {
		return err
	}

	if err := v.warnIfPaused(a); err != nil {
		return err
	}
	if v.Full && !v.Wait {
		return a.PrintResult(r, func() {
			a.Printf("started the verify job: see granary job list for progress, and granary verify --last for " +
				"the result\n")
		})
	}
	return v.awaitResult(a, r)
}

// warnIfPaused explains why a verification will make no progress, if its job is paused.
func (v Verify) warnIfPaused(a *app.App) error {
	var jobs []monitorapi.Job
	if err := app.Call(a, admin.ListJobs, nil, &jobs); err != nil {
		return err
	}
	name := display.Choose(v.Full, verify.FullJob, verify.SpotJob)
	if slices.ContainsFunc(jobs, func(j monitorapi.Job) bool { return j.Name == name && j.Paused }) {
		fmt.Fprintf(a.Err, "the job %s is paused: the verification waits for granary job resume %[1]s\n", name)
	}
	return nil
}

// awaitResult polls a running verification until it finishes, and prints its report.
func (v Verify) awaitResult(a *app.App, started *verify.Report) error {
	if app.IsTerminal(a.Err) {
		fmt.Fprintln(a.Err, "reading and comparing replicas…")
	}
	for ; ; a.SleepPollInterval() {
		var now diagnosis.Integrity
		if err := app.Call(a, admin.GetIntegrity, nil, &now); err != nil {
			return err
		}

		r := now.Spot
		if v.Full {
			r = now.Full
		}
		if r == nil || !r.Started.Equal(started.Started) {
			return errors.New("the verification was cancelled or the node restarted: see granary verify --last")
		}
		if r.Running() {
			continue
		}
		if err := a.PrintResult(r, func() { printVerifyReport(a, r) }); err != nil || r.Verdict == verify.Intact {
			return err
		}
		return errors.New(verdictAdvice[r.Verdict])
	}
}

// verdictAdvice holds the error message, with a remedy, for each verdict other than intact.
var verdictAdvice = map[verify.Verdict]string{
	verify.Degraded: "some replicas are missing. Online nodes repair theirs automatically: see granary status, and " +
		"verify again later",
	verify.Unknown: "some buckets could not be read: see granary status for the cause",
	verify.Unreadable: "some objects are unreadable. Bring any offline node or disk back online; otherwise " +
		"upload or delete the objects that granary lost list shows",
}

func printLastVerifications(a *app.App) error {
	return app.CallAndPrint(a, admin.GetIntegrity, nil, func(now diagnosis.Integrity) {
		a.Printf("replicas %s\nverified %s\n", now.Text, now.Verified)
		shown := map[string]bool{}
		for _, r := range append([]*verify.Report{now.Last, now.Complete, now.Full}, now.Unresolved...) {
			if r != nil && !shown[string(r.Signature)] {
				shown[string(r.Signature)] = true
				a.Printf("\n")
				printVerifyReport(a, r)
			}
		}
	})
}

func checkVerifyReportSignature(a *app.App, path string) error {
	raw, err := textfile.ReadList(path)
	if err != nil {
		return app.UsageError(err)
	}
	r, err := verify.ParseSignedReport(raw)
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return a.PrintResult(r, func() {
		printVerifyReport(a, r)
		a.Printf("\nThe signature is valid. Check that the signer's ID is one of your nodes: granary node " +
			"list --json\n")
	})
}

// verdictLine returns the headline of a verification report.
func verdictLine(r *verify.Report) string {
	one, count := "object", func(n int64) string { return display.Count(int(n), "object") }
	if r.Items > 0 {
		one = "object and K2V item"
		count = func(n int64) string { return fmt.Sprintf("%d of the objects and K2V items", n) }
	}
	switch r.Verdict {
	case verify.Intact:
		return "intact: every verified " + one + " has " + diagnosis.FormatReplicas(r.Replicas)
	case verify.Degraded:
		return fmt.Sprintf("DEGRADED: fewer than %s of %s; no data is lost", diagnosis.FormatReplicas(r.Replicas),
			count(r.ObjectsWithFewerCopies(r.Replicas)))
	case verify.Unreadable:
		return "UNREADABLE: no complete replica is reachable for " + count(r.ObjectsWithFewerCopies(1))
	case verify.Unknown:
		return "UNKNOWN: " + display.Count(r.Unlisted, "bucket") + " could not be listed"
	}
	return "running since " + display.Time(r.Started) + " UTC"
}

func printVerifyReport(a *app.App, r *verify.Report) {
	scope := display.Count(r.Buckets, "bucket")
	if r.Bucket != "" {
		scope = "bucket " + r.Bucket
	}
	if r.Sample {
		scope += ": a sample; use granary verify --full to read all objects"
	} else if r.Unlisted == 0 && !r.Running() {
		scope += ": all objects"
	}
	read := display.Count(int(r.Objects), "object")
	if r.Items > 0 {
		read += " and " + display.Count(int(r.Items), "K2V item")
	}
	a.Printf("%s\nread     %s, %s, of %s\n", verdictLine(r), read, display.Size(r.Bytes), scope)

	for _, c := range r.Classes {
		a.Printf("         %d with %s in %s", c.Objects, diagnosis.FormatReplicas(c.Copies),
			display.Count(c.Zones, "zone"))
		if c.Needed > 0 {
			a.Printf(", erasure-coded: %d needed, %d to spare", c.Needed, c.Copies-c.Needed)
		}
		a.Printf("\n")
	}
	if r.Decoded > 0 {
		a.Printf("decoded  %s, of which %d had a wrong fragment\n", display.Count(int(r.Decoded), "coded block"),
			r.Inconsistent)
	}
	if r.Changed > 0 {
		a.Printf("         %d more were overwritten or deleted during verification\n", r.Changed)
	}

	for _, text := range r.Errors {
		a.Printf("not read %s\n", text)
	}
	if !r.Running() {
		a.Printf("period   %s to %s UTC\n", display.Time(r.Started), display.Time(r.Ended))
		a.Printf("signed   by %s, id %s\n", r.Node, r.Signer())
	}
	printMissingReplicas(a, r)
	printOutdatedVersions(a, r)
}

// printOutdatedVersions prints the keys whose null version may have displaced a later write.
func printOutdatedVersions(a *app.App, r *verify.Report) {
	if r.Outdated == 0 {
		return
	}
	a.Printf("\nThe null version of %s may be outdated: granary 0.1 and 0.2 could lose a conditional write that\n"+
		"replaced it. If a read without a version ID returns other content, save that before the key is written\n"+
		"again. Otherwise compare the version with your own copy. Deleting it removes this notice.\n",
		display.Count(int(r.Outdated), "object"))
	t := a.NewTable("BUCKET", "KEY")
	for _, o := range r.OutdatedKeys {
		t.AddRow(o.Bucket, fmt.Sprintf("%q", o.Key))
	}
	t.Flush("")
}

// printMissingReplicas prints the nodes and objects for which a verification found missing or corrupt
// replicas.
func printMissingReplicas(a *app.App, r *verify.Report) {
	if len(r.Nodes) > 0 {
		t := a.NewTable("\nROWS AND BLOCKS ON", "CORRUPT", "MISSING", "NO RESPONSE")
		for _, n := range r.Nodes {
			t.AddRow(n.Node, n.Damaged, n.Missing, n.Unanswered)
		}
		t.Flush("")
	}
	for _, n := range r.Nodes {
		if n.ReadErrors > 0 {
			a.Printf("\nNode %s had %s, so that data may be intact.\n%s\n", n.Node,
				display.Count(int(n.ReadErrors), "read error"), health.ReadErrorRemedy)
		}
	}

	if len(r.Worst) > 0 {
		t := a.NewTable("\nREPLICAS", "ZONES", "BUCKET", "KEY", "VERSION")
		for _, o := range r.Worst {
			key := fmt.Sprintf("%q", o.Key)
			if o.PartitionKey != "" {
				key = fmt.Sprintf("K2V %q %q", o.PartitionKey, o.Key)
			}
			t.AddRow(o.Copies, o.Zones, o.Bucket, key, o.Version)
		}
		t.Flush("")
	}

	if more := r.ObjectsWithFewerCopies(r.Replicas) - int64(len(r.Worst)); more > 0 {
		a.Printf("and %d more\n", more)
	}
	if r.ObjectsWithFewerCopies(1) > int64(len(r.Worst)) {
		a.Printf("granary lost list shows all that are unreadable\n")
	}
}
