package admin

import (
	"fmt"
	"time"

	"granary/core/service/health"
	"granary/core/service/verify"
)

// Integrity answers whether everything is intact. It is the answer of GET /v1/verify, and part of a Status.
type Integrity struct {
	// Degraded counts the partitions that have fewer whole copies than wanted, now.
	Degraded   int `json:"degraded_partitions"`
	Partitions int `json:"partitions"`
	// Text says that in words. Verified says when objects were last read and compared, and the result.
	Text     string `json:"text"`
	Verified string `json:"verified"`
	// Last is the latest verification that ended on any node. Complete is the latest that read everything.
	Last     *verify.Report `json:"last,omitempty"`
	Complete *verify.Report `json:"last_complete,omitempty"`
	// Spot and Full are the latest spot check and full verification of the node that answers, running or not.
	Spot *verify.Report `json:"spot,omitempty"`
	Full *verify.Report `json:"full,omitempty"`
}

// Verify asks to begin a verification: POST /v1/verify. The answer is its report so far.
type Verify struct {
	Bucket string `json:"bucket,omitempty"` // empty: all
	// Full reads everything, however long it takes. Else it is a spot check, of less than a minute.
	Full bool `json:"full,omitempty"`
}

func (Verify) optional() {}

func (h *Handler) verifications(r request, _ none) (*Integrity, error) {
	s, err := h.survey(r.ctx)
	if err != nil {
		return nil, err
	}
	return h.integrity(s), nil
}

func (h *Handler) beginVerification(r request, in Verify) (*verify.Report, error) {
	if h.Verifier == nil {
		return nil, errAbsent("verifies nothing")
	}
	return h.Verifier.Begin(r.ctx, in.Bucket, in.Full)
}

func (h *Handler) cancelVerification(r request, _ none) (Done, error) {
	if h.Verifier == nil {
		return Done{}, errAbsent("verifies nothing")
	}
	return Done{}, h.Verifier.Cancel(r.ctx)
}

func (h *Handler) integrity(s health.Survey) *Integrity {
	last, complete, err := h.Verifier.Latest()
	out := &Integrity{Degraded: s.Degraded(), Text: degradedText(s), Last: last, Complete: complete,
		Verified: verifiedText(last, complete)}
	if err != nil { // a status must not fail for it
		out.Verified = "not known: " + err.Error()
	}
	for _, n := range s.Copies() {
		out.Partitions += n
	}
	out.Spot, out.Full = h.Verifier.Here()
	return out
}

// warnings tells of objects that could not be read. A later verification of a part does not end that.
func (i *Integrity) warnings() []string {
	for _, r := range []*verify.Report{i.Last, i.Complete} {
		if r != nil && r.Verdict == verify.Unreadable {
			return []string{fmt.Sprintf("on %s, %d of the objects had no whole copy in reach: see granary "+
				"verify --last", r.Ended.Format(time.DateOnly), r.Below(1))}
		}
	}
	return nil
}

func degradedText(s health.Survey) string {
	counts, fewest := s.Copies(), 0
	wanted, degraded := len(counts)-1, s.Degraded()
	if degraded == 0 {
		return fmt.Sprintf("all %d partitions have %s", counts[wanted], CopiesText(wanted))
	}
	for counts[fewest] == 0 {
		fewest++
	}
	text := fmt.Sprintf("%d of %d partitions have fewer than %s in reach; the worst have %s", degraded,
		degraded+counts[wanted], CopiesText(wanted), CopiesText(fewest))
	if names := namesWhere(s.Status(), s.Lacks); len(names) > 0 {
		text += "; blocks are missing on " + listNames(names)
	}
	return text
}

// CopiesText returns a number of copies in words.
func CopiesText(n int) string {
	switch n {
	case 0:
		return "no copy"
	case 1:
		return "1 copy"
	}
	return fmt.Sprintf("%d copies", n)
}

func verifiedText(last, complete *verify.Report) string {
	if last == nil {
		return "never: granary verify reads and compares the copies"
	}
	result := func(r *verify.Report) string {
		return fmt.Sprintf("on %s: %s", r.Ended.Format(time.DateOnly), r.Verdict)
	}
	switch {
	case last.Complete():
		return "everything " + result(last)
	case complete == nil:
		return "a part " + result(last) + "; everything: never"
	}
	return "a part " + result(last) + "; everything " + result(complete)
}
