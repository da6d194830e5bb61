package cli

import (
	"errors"
	"fmt"
	"os"

	"granary/core/api/admin"
	"granary/core/api/admin/repairapi"
	"granary/core/api/admin/statusapi"
	"granary/core/service/verify"
)

type verifyCmd struct {
	Bucket string `arg:"" optional:"" help:"Bucket to verify (default: all)."`
	Full   bool   `xor:"mode" help:"Verify all objects in a background job, instead of a one-minute sample."`
	Wait   bool   `help:"With --full, wait for the result."`
	Last   bool   `xor:"mode" help:"Show the latest results and any running verification."`
	Cancel bool   `xor:"mode" help:"Cancel the verifications running on this node."`
	Check  string `xor:"mode" placeholder:"FILE" help:"Check the signature of a report saved with --json."`
}

// Run verifies the replicas of objects and K2V items. It returns an error unless the verdict is intact.
func (c verifyCmd) Run(a *app) error {
	switch {
	case (c.Bucket != "" || c.Wait) && (c.Last || c.Cancel || c.Check != ""):
		return usageError{errors.New("--last, --cancel and --check cannot be combined with a bucket or --wait")}
	case c.Check != "":
		return a.checkVerifyReportSignature(c.Check)
	case c.Last:
		return a.printLastVerifications()
	case c.Cancel:
		return callAndPrintSuccess(a, admin.CancelVerification, nil, "cancelled all verifications on this node\n")
	}
	var r *verify.Report
	in := repairapi.VerifyRequest{Bucket: c.Bucket, Full: c.Full}
	if err := callAdmin(a, admin.StartVerification, in, &r); err != nil {
		return err
	}
	if c.Full && !c.Wait {
		return a.printResult(r, func() {
			a.printf("started the verify job: see granary job list for progress, and granary verify --last for " +
				"the result\n")
		})
	}
	return c.awaitResult(a, r)
}

// awaitResult polls a running verification until it finishes, and prints its report.
func (c verifyCmd) awaitResult(a *app, started *verify.Report) error {
	if isTerminal(a.Err) {
		fmt.Fprintln(a.Err, "reading and comparing replicas…")
	}
	for ; ; a.sleepPollInterval() {
		var now statusapi.Integrity
		if err := callAdmin(a, admin.GetIntegrity, nil, &now); err != nil {
			return err
		}
		r := now.Spot
		if c.Full {
			r = now.Full
		}
		if r == nil || !r.Started.Equal(started.Started) {
			return errors.New("the verification was cancelled or the node restarted: see granary verify --last")
		}
		if r.Running() {
			continue
		}
		if err := a.printResult(r, func() { a.printVerifyReport(r) }); err != nil || r.Verdict == verify.Intact {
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

func (a *app) printLastVerifications() error {
	return callAndPrint(a, admin.GetIntegrity, nil, func(now statusapi.Integrity) {
		a.printIntegritySummary(&now)
		shown := map[string]bool{}
		for _, r := range append([]*verify.Report{now.Last, now.Complete, now.Full}, now.Unresolved...) {
			if r != nil && !shown[string(r.Signature)] {
				shown[string(r.Signature)] = true
				a.printf("\n")
				a.printVerifyReport(r)
			}
		}
	})
}

func (a *app) checkVerifyReportSignature(path string) error {
	raw, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	r, err := verify.ParseSignedReport(raw)
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return a.printResult(r, func() {
		a.printVerifyReport(r)
		a.printf("\nThe signature is valid. Check that the signer's ID is one of your nodes: granary node " +
			"list --json\n")
	})
}

// printIntegritySummary prints the replica and verification lines of granary status.
func (a *app) printIntegritySummary(i *statusapi.Integrity) {
	if i != nil {
		a.printf("replicas %s\nverified %s\n", i.Text, i.Verified)
	}
}

// verdictLine returns the headline of a verification report.
func verdictLine(r *verify.Report) string {
	one, count := "object", func(n int64) string { return formatCount(int(n), "object") }
	if r.Items > 0 {
		one = "object and K2V item"
		count = func(n int64) string { return fmt.Sprintf("%d of the objects and K2V items", n) }
	}
	switch r.Verdict {
	case verify.Intact:
		return "intact: every verified " + one + " has " + statusapi.FormatReplicas(r.Replicas)
	case verify.Degraded:
		return fmt.Sprintf("DEGRADED: fewer than %s of %s; no data is lost", statusapi.FormatReplicas(r.Replicas),
			count(r.ObjectsWithFewerCopies(r.Replicas)))
	case verify.Unreadable:
		return "UNREADABLE: no complete replica is reachable for " + count(r.ObjectsWithFewerCopies(1))
	case verify.Unknown:
		return "UNKNOWN: " + formatCount(r.Unlisted, "bucket") + " could not be listed"
	}
	return "running since " + formatTime(r.Started) + " UTC"
}

func (a *app) printVerifyReport(r *verify.Report) {
	scope := formatCount(r.Buckets, "bucket")
	if r.Bucket != "" {
		scope = "bucket " + r.Bucket
	}
	if r.Sample {
		scope += ": a sample; use granary verify --full to read all objects"
	} else if r.Unlisted == 0 && !r.Running() {
		scope += ": all objects"
	}
	read := formatCount(int(r.Objects), "object")
	if r.Items > 0 {
		read += " and " + formatCount(int(r.Items), "K2V item")
	}
	a.printf("%s\nread     %s, %s, of %s\n", verdictLine(r), read, formatSize(r.Bytes), scope)
	for _, c := range r.Classes {
		a.printf("         %d with %s in %s", c.Objects, statusapi.FormatReplicas(c.Copies),
			formatCount(c.Zones, "zone"))
		if c.Needed > 0 {
			a.printf(", erasure-coded: %d needed, %d to spare", c.Needed, c.Copies-c.Needed)
		}
		a.printf("\n")
	}
	if r.Decoded > 0 {
		a.printf("decoded  %s, of which %d had a wrong fragment\n", formatCount(int(r.Decoded), "coded block"),
			r.Inconsistent)
	}
	if r.Changed > 0 {
		a.printf("         %d more were overwritten or deleted during verification\n", r.Changed)
	}
	for _, text := range r.Errors {
		a.printf("not read %s\n", text)
	}
	if !r.Running() {
		a.printf("period   %s to %s UTC\n", formatTime(r.Started), formatTime(r.Ended))
		a.printf("signed   by %s, id %s\n", r.Node, r.Signer())
	}
	a.printMissingReplicas(r)
}

// printMissingReplicas prints the nodes and objects for which a verification found missing or corrupt
// replicas.
func (a *app) printMissingReplicas(r *verify.Report) {
	if len(r.Nodes) > 0 {
		t := a.newTable("\nROWS AND BLOCKS ON", "CORRUPT", "MISSING", "NO RESPONSE")
		for _, n := range r.Nodes {
			t.addRow(n.Node, n.Damaged, n.Missing, n.Unanswered)
		}
		t.flush("")
	}
	if len(r.Worst) > 0 {
		t := a.newTable("\nREPLICAS", "ZONES", "BUCKET", "KEY", "VERSION")
		for _, o := range r.Worst {
			key := fmt.Sprintf("%q", o.Key)
			if o.PartitionKey != "" {
				key = fmt.Sprintf("K2V %q %q", o.PartitionKey, o.Key)
			}
			t.addRow(o.Copies, o.Zones, o.Bucket, key, o.Version)
		}
		t.flush("")
	}
	if more := r.ObjectsWithFewerCopies(r.Replicas) - int64(len(r.Worst)); more > 0 {
		a.printf("and %d more\n", more)
	}
	if r.ObjectsWithFewerCopies(1) > int64(len(r.Worst)) {
		a.printf("granary lost list shows all that are unreadable\n")
	}
}
