package workload

import (
	"encoding/xml"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"time"

	"granary/core/s3/auth"
	"granary/sim/check"
)

// Operation kinds for versioned buckets, in addition to Put, Create, Delete and List.
const (
	GetVersion    Kind = "get-version"
	RemoveVersion Kind = "remove-version"
	LockVersion   Kind = "lock-version"
	// CompareVersion reads the version whose deletion was requested last, and then its key.
	CompareVersion Kind = "compare-version"
	// RemoveNewest deletes the version that was acknowledged last, which is usually the current one.
	RemoveNewest Kind = "remove-newest"
)

// DrawVersionOps draws client operations for a versioned bucket. The clients write a few keys, and read, list and
// delete the resulting versions. If locks is set, they also apply retentions and legal holds. Operation IDs
// start at first.
func DrawVersionOps(r *rand.Rand, nodes int, span time.Duration, first uint64, locks bool) (ops []Op) {
	clients := 2 + r.IntN(4)
	keys := 1 + r.IntN(4)
	n := 40 + r.IntN(60)
	kinds := []Kind{Put, Put, Put, Put, Create, Delete, RemoveVersion, RemoveVersion, RemoveVersion,
		GetVersion, GetVersion, List, RemoveNewest, CompareVersion, CompareVersion}
	if locks {
		kinds = append(kinds, LockVersion, RemoveVersion, RemoveVersion)
	}
	for i := range n {
		op := Op{
			ID:     first + uint64(i),
			Client: r.IntN(clients),
			Node:   r.IntN(nodes),
			Signed: "hash",
			Kind:   kinds[r.IntN(len(kinds))],
			Key:    fmt.Sprintf("v/%d", r.IntN(keys)),
			Pause:  time.Duration(r.Int64N(2 * int64(span) * int64(clients) / int64(n))),
		}
		if r.IntN(3) == 0 {
			op.Pause = 0
		}
		if op.Size = 16 + r.Int64N(200); r.IntN(5) == 0 {
			op.Size = 40_000 + r.Int64N(40_000) // large enough to be stored in blocks
		}
		op.Max = []int{1, 3, 1000}[r.IntN(3)]
		lock := op.Kind == LockVersion || ((op.Kind == Put || op.Kind == Create) && r.IntN(2) == 0)
		if locks && lock {
			// Many retentions expire during the workload, and some long after it.
			op.Retain = []time.Duration{-1, span, time.Hour, span / 2, span / 4, span / 8}[r.IntN(6)]
			if op.Retain > 0 {
				op.Retain = time.Second + time.Duration(r.Int64N(int64(op.Retain)))
			}
		}
		ops = append(ops, op)
	}
	return ops
}

// versionRef identifies a version whose ID was returned to a client.
type versionRef struct{ key, version string }

// versionRunner executes operations on a versioned bucket.
type versionRunner struct {
	*runner
	h       *check.VersionHistory
	created []versionRef
	// removed is the version whose deletion was requested last.
	removed versionRef
}

// RunVersions executes a plan of operations on object versions, records them in h and returns when every
// client has finished. It must be called from a task of c.Env.
func RunVersions(c Config, h *check.VersionHistory, p Plan) ResponseCounts {
	r := &versionRunner{runner: newRunner(c), h: h}
	r.runClients("versions", p, r.executeOp)
	return r.stats
}

// ReadBackVersions reads every acknowledged version and lists all versions, after all faults have been healed.
// It returns the event number at which it started, for check.VersionLifetimes.
func ReadBackVersions(c Config, h *check.VersionHistory) (since int64) {
	r := &versionRunner{runner: newRunner(c), h: h}
	since = h.NextEvent()
	var all []versionRef
	for _, op := range h.Ops {
		if op.Outcome == check.OK && !op.ByID && (op.Kind == check.Put || op.Kind == check.Delete) {
			all = append(all, versionRef{op.Key, op.Version})
		}
	}
	for i, v := range all {
		r.readVersion(&Op{Node: i % len(r.c.Reachable), Kind: GetVersion}, v)
	}
	for node := range r.c.Reachable {
		r.listVersions(&Op{Node: node, Kind: List, Max: 100})
	}
	for _, v := range h.Ops[len(h.Ops)-1].Listed { // also read versions that were never acknowledged
		if listed := (versionRef{v.Key, v.Version}); !slices.Contains(all, listed) {
			r.readVersion(&Op{Kind: GetVersion}, listed)
		}
	}
	keys := map[string]bool{}
	for i, v := range all {
		if !keys[v.key] {
			keys[v.key] = true
			r.readCurrentVersion(&Op{Node: i % len(r.c.Reachable), Kind: Head, Key: v.key})
		}
	}
	return since
}

// readCurrentVersion records which version of a key is current.
func (r *versionRunner) readCurrentVersion(op *Op) {
	i := r.h.Begin(check.VersionOp{Kind: check.Head, Key: op.Key})
	ans := r.roundTrip(op, request{method: http.MethodGet, key: op.Key})
	outcome := check.Failed
	if ans.Response != nil && (ans.Status == http.StatusOK || ans.Status == http.StatusNotFound) {
		outcome = check.OK
		r.h.Ops[i].Version = ans.Header.Get("X-Amz-Version-Id")
	}
	r.h.Ops[i].Note = ans.name
	r.h.End(i, outcome, r.c.Sched.Now())
}

func (r *versionRunner) executeOp(op *Op) {
	if slices.Contains([]Kind{GetVersion, RemoveVersion, RemoveNewest, LockVersion}, op.Kind) {
		if len(r.created) == 0 {
			return
		}
		v := r.created[op.ID*0x9e3779b97f4a7c15>>32%uint64(len(r.created))]
		switch op.Kind {
		case GetVersion:
			r.readVersion(op, v)
		case LockVersion:
			r.lockVersion(op, v)
		default:
			if op.Kind == RemoveNewest {
				v = r.created[len(r.created)-1]
			}
			r.removeVersion(op, v)
		}
		return
	}
	switch op.Kind {
	case List:
		r.listVersions(op)
	case CompareVersion:
		if v := r.removed; v.key != "" {
			r.readVersion(op, v)
			r.readCurrentVersion(&Op{ID: op.ID, Client: op.Client, Node: op.Node, Kind: Head, Key: v.key})
		}
	case BeginUpload:
		r.roundTrip(op, request{method: http.MethodPost, key: op.Key, query: "uploads="})
	case Delete:
		r.mutateVersion(op, check.VersionOp{Kind: check.Delete, Key: op.Key, Marker: true},
			request{method: http.MethodDelete, key: op.Key})
	default:
		v := op.writtenContent()
		a := request{method: http.MethodPut, key: op.Key, signed: op.Signed}.withContentBody(v, 0, v.size)
		a.header = http.Header{idHeader: {strconv.FormatUint(op.ID, 10)}}
		r.setCondition(op, a.header)
		until, date := r.lockExpiry(op)
		switch {
		case op.Retain > 0:
			a.header.Set("X-Amz-Object-Lock-Mode", "COMPLIANCE")
			a.header.Set("X-Amz-Object-Lock-Retain-Until-Date", date)
		case op.Retain < 0:
			a.header.Set("X-Amz-Object-Lock-Legal-Hold", "ON")
		}
		r.mutateVersion(op, check.VersionOp{
			Kind:  check.Put,
			Key:   op.Key,
			Value: check.ValueID(v.id),
			Until: until,
			Locks: locksOf(a.header),
		}, a)
	}
}

// removeVersion deletes a version by its ID.
func (r *versionRunner) removeVersion(op *Op, v versionRef) {
	r.removed = v
	r.mutateVersion(op, check.VersionOp{Kind: check.Delete, Key: v.key, Version: v.version, ByID: true},
		request{
			method: http.MethodDelete,
			key:    v.key,
			query:  "versionId=" + auth.EscapeQuery(v.version),
			header: http.Header{"X-Amz-Bypass-Governance-Retention": {"true"}},
		})
}

// locksOf returns the retention date and legal hold found in request or response headers.
func locksOf(h http.Header) (locks []string) {
	if date := h.Get("X-Amz-Object-Lock-Retain-Until-Date"); date != "" {
		locks = append(locks, date)
	}
	if h.Get("X-Amz-Object-Lock-Legal-Hold") == "ON" {
		locks = append(locks, check.LegalHold)
	}
	return locks
}

// lockExpiry returns the expiry of the operation's lock, as virtual time and as a date for the request.
func (r *versionRunner) lockExpiry(op *Op) (end time.Duration, date string) {
	switch {
	case op.Retain == 0:
		return 0, ""
	case op.Retain < 0:
		return math.MaxInt64, ""
	}
	at := r.c.Env.Wall().Add(op.Retain).Truncate(time.Millisecond)
	return r.c.Sched.Now() + at.Sub(r.c.Env.Wall()), at.UTC().Format("2006-01-02T15:04:05.000Z")
}

// lockVersion sets a retention or a legal hold on a version.
func (r *versionRunner) lockVersion(op *Op, v versionRef) {
	until, date := r.lockExpiry(op)
	what, document := "legal-hold", "<LegalHold><Status>ON</Status></LegalHold>"
	lock := check.LegalHold
	if op.Retain > 0 {
		lock = date
		what, document = "retention", "<Retention><Mode>COMPLIANCE</Mode><RetainUntilDate>"+date+
			"</RetainUntilDate></Retention>"
	}
	r.mutateVersion(op, check.VersionOp{
		Kind:    check.Lock,
		Key:     v.key,
		Version: v.version,
		Until:   until,
		Locks:   []string{lock},
	},
		request{method: http.MethodPut, key: v.key, query: what + "=&versionId=" + auth.EscapeQuery(v.version)}.
			withTextBody(document))
}

// mutateVersion executes and records an operation that creates, deletes or locks a version.
func (r *versionRunner) mutateVersion(op *Op, rec check.VersionOp, a request) {
	i := r.h.Begin(rec)
	ans := r.roundTrip(op, a)
	done := &r.h.Ops[i]
	done.Note = ans.name
	if ans.outcome == check.OK && rec.Version == "" {
		done.Version = ans.Header.Get("X-Amz-Version-Id")
		r.created = append(r.created, versionRef{rec.Key, done.Version})
	}
	r.h.End(i, ans.outcome, r.c.Sched.Now())
}

// readVersion reads a whole version and verifies its content.
func (r *versionRunner) readVersion(op *Op, v versionRef) {
	i := r.h.Begin(check.VersionOp{Kind: check.Get, Key: v.key, Version: v.version})
	ans := r.sendRequest(op, request{
		method: http.MethodGet,
		key:    v.key,
		query: "versionId=" +
			auth.EscapeQuery(v.version),
	})
	outcome := check.Failed
	r.h.Ops[i].Note = ans.name
	if ans.Response != nil {
		defer ans.Close()
		switch ans.Status {
		case http.StatusOK:
			content := &contentVerifier{v: objectContent{id: valueIDOf(ans.Header)}}
			n, err := io.Copy(content, ans.Body)
			if err == nil && n == ans.Length {
				rec := &r.h.Ops[i] // Ops may have been reallocated during the copy
				rec.Value = check.ValueID(content.v.id)
				rec.Mismatch = content.mismatch
				outcome = check.OK
				rec.Locks = locksOf(ans.Header)
			}
		case http.StatusMethodNotAllowed:
			r.h.Ops[i].Marker, outcome = true, check.OK
		case http.StatusNotFound:
			outcome = check.OK
		}
	}
	ans.outcome = outcome
	r.countResponse(op, ans)
	r.h.End(i, outcome, r.c.Sched.Now())
}

// versionPage is a page of ListObjectVersions.
type versionPage struct {
	XMLName             xml.Name `xml:"ListVersionsResult"`
	IsTruncated         bool
	NextKeyMarker       string
	NextVersionIdMarker string
	Elements            []struct { // versions and delete markers, in document order
		XMLName        xml.Name
		Key, VersionId string
		IsLatest       bool
		ETag           string
		Size           int64
	} `xml:",any"`
}

// listedVersions returns the versions and delete markers of the page.
func (p *versionPage) listedVersions() (all []check.ListedVersion) {
	for _, e := range p.Elements {
		if marker := e.XMLName.Local == "DeleteMarker"; marker || e.XMLName.Local == "Version" {
			all = append(all, check.ListedVersion{
				Key:     e.Key,
				Version: e.VersionId,
				Latest:  e.IsLatest,
				Marker:  marker,
				ETag:    unquoteETag(e.ETag),
				Size:    e.Size,
			})
		}
	}
	return all
}

// listVersions reads and records all pages of ListObjectVersions.
func (r *versionRunner) listVersions(op *Op) {
	i := r.h.Begin(check.VersionOp{Kind: check.List})
	var all []check.ListedVersion
	outcome, page := check.Failed, versionPage{IsTruncated: true}
	for range pagesMax {
		query := fmt.Sprintf("max-keys=%d&versions=", op.Max)
		if page.NextKeyMarker != "" {
			query = fmt.Sprintf("key-marker=%s&max-keys=%d&version-id-marker=%s&versions=",
				auth.EscapeQuery(page.NextKeyMarker), op.Max, auth.EscapeQuery(page.NextVersionIdMarker))
		}
		ans := r.roundTrip(op, request{method: http.MethodGet, query: query})
		page = versionPage{}
		r.h.Ops[i].Note = ans.name
		if ans.outcome != check.OK || !decodeXML(ans.xmlBody, &page) {
			break
		}
		all = append(all, page.listedVersions()...)
		if !page.IsTruncated {
			outcome = check.OK
			break
		}
	}
	r.h.Ops[i].Listed = all
	r.h.End(i, outcome, r.c.Sched.Now())
}
