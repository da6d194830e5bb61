package cli

import (
	"errors"
	"fmt"
	"os"

	"granary/core/api/admin"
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

// Run verifies objects. It fails unless they are intact.
func (c verifyCmd) Run(a *app) error {
	switch {
	case (c.Bucket != "" || c.Wait) && (c.Last || c.Cancel || c.Check != ""):
		return usageError{errors.New("--last, --cancel and --check cannot be combined with a bucket or --wait")}
	case c.Check != "":
		return a.checkReport(c.Check)
	case c.Last:
		return a.lastVerifications()
	case c.Cancel:
		if err := a.ask("DELETE", "/v1/verify", nil, nil); err != nil {
			return err
		}
		return a.print(admin.Done{}, func() { a.printf("cancelled all verifications on this node\n") })
	}
	r := &verify.Report{}
	if err := a.ask("POST", "/v1/verify", admin.Verify{Bucket: c.Bucket, Full: c.Full}, r); err != nil {
		return err
	}
	if c.Full && !c.Wait {
		return a.print(r, func() {
			a.printf("started the verify job: see granary job list for progress, and granary verify --last for " +
				"the result\n")
		})
	}
	return c.await(a, r)
}

// await prints the result of a verification that has begun.
func (c verifyCmd) await(a *app, begun *verify.Report) error {
	if isTerminal(a.Err) {
		fmt.Fprintln(a.Err, "reading and comparing replicas…")
	}
	for ; ; a.pause() {
		var now admin.Integrity
		if err := a.ask("GET", "/v1/verify", nil, &now); err != nil {
			return err
		}
		r := now.Spot
		if c.Full {
			r = now.Full
		}
		if r == nil || !r.Began.Equal(begun.Began) {
			return errors.New("the verification was cancelled or the node restarted: see granary verify --last")
		}
		if r.Running() {
			continue
		}
		if err := a.print(r, func() { a.verification(r) }); err != nil || r.Verdict == verify.Intact {
			return err
		}
		return errors.New(verdictAdvice[r.Verdict])
	}
}

// verdictAdvice says what to do after each bad verdict.
var verdictAdvice = map[verify.Verdict]string{
	verify.Degraded: "some replicas are missing. Online nodes repair theirs automatically: see granary status, and " +
		"verify again later",
	verify.Unknown: "some buckets could not be read: see granary status for offline nodes",
	verify.Unreadable: "some objects are unreadable. Bring offline nodes and disks back online; if there are none, " +
		"see granary block lost",
}

func (a *app) lastVerifications() error {
	var now admin.Integrity
	if err := a.ask("GET", "/v1/verify", nil, &now); err != nil {
		return err
	}
	return a.print(now, func() {
		a.integrity(&now)
		shown := map[string]bool{}
		for _, r := range []*verify.Report{now.Last, now.Complete, now.Full} {
			if r != nil && !shown[string(r.Signature)] {
				shown[string(r.Signature)] = true
				a.printf("\n")
				a.verification(r)
			}
		}
	})
}

func (a *app) checkReport(path string) error {
	raw, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	r, err := verify.Parse(raw)
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return a.print(r, func() {
		a.verification(r)
		a.printf("\nThe signature is valid. Check that the signer's ID is one of your nodes: granary node " +
			"list --json\n")
	})
}

// integrity prints the lines of the status that say whether all is intact.
func (a *app) integrity(i *admin.Integrity) {
	if i != nil {
		a.printf("replicas %s\nverified %s\n", i.Text, i.Verified)
	}
}

// verdictLine returns the first line of a report.
func verdictLine(r *verify.Report) string {
	switch r.Verdict {
	case verify.Intact:
		return "intact: every verified object has " + admin.CopiesText(r.Wanted)
	case verify.Degraded:
		return fmt.Sprintf("DEGRADED: fewer than %s of %s; no data is lost", admin.CopiesText(r.Wanted),
			plural(int(r.Below(r.Wanted)), "object"))
	case verify.Unreadable:
		return "UNREADABLE: no complete replica is reachable for " + plural(int(r.Below(1)), "object")
	case verify.Unknown:
		return "UNKNOWN: " + plural(r.Unlisted, "bucket") + " could not be listed"
	}
	return "running since " + day(r.Began) + " UTC"
}

func (a *app) verification(r *verify.Report) {
	scope := plural(r.Buckets, "bucket")
	if r.Bucket != "" {
		scope = "bucket " + r.Bucket
	}
	if r.Sample {
		scope += ": a sample; use granary verify --full to read all objects"
	} else if r.Unlisted == 0 && !r.Running() {
		scope += ": all objects"
	}
	a.printf("%s\nread     %s, %s, of %s\n", verdictLine(r), plural(int(r.Objects), "object"),
		approx(r.Bytes), scope)
	for _, c := range r.Classes {
		a.printf("         %d with %s in %s\n", c.Objects, admin.CopiesText(c.Copies),
			plural(c.Sites, "zone"))
	}
	if r.Changed > 0 {
		a.printf("         %d more were overwritten or deleted during verification\n", r.Changed)
	}
	for _, text := range r.Errors {
		a.printf("not read %s\n", text)
	}
	if !r.Running() {
		a.printf("period   %s to %s UTC\n", day(r.Began), day(r.Ended))
		a.printf("signed   by %s, id %s\n", r.Node, r.Signer())
	}
	a.faultsOf(r)
}

// faultsOf prints the nodes and the objects of a report that lack copies.
func (a *app) faultsOf(r *verify.Report) {
	if len(r.Nodes) > 0 {
		t := a.table("\nROWS AND BLOCKS ON", "CORRUPT", "MISSING", "NO RESPONSE")
		for _, n := range r.Nodes {
			t.row(n.Node, n.Damaged, n.Missing, n.Unanswered)
		}
		t.end("")
	}
	if len(r.Worst) > 0 {
		t := a.table("\nREPLICAS", "ZONES", "BUCKET", "KEY", "VERSION")
		for _, o := range r.Worst {
			t.row(o.Copies, o.Sites, o.Bucket, fmt.Sprintf("%q", o.Key), o.Version)
		}
		t.end("")
	}
	if more := r.Below(r.Wanted) - int64(len(r.Worst)); more > 0 {
		a.printf("and %d more\n", more)
	}
}
