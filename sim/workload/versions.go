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

// Kinds of operations on versions, beside Put, Create, Delete and List.
const (
	GetVersion    Kind = "get-version"
	RemoveVersion Kind = "remove-version"
	LockVersion   Kind = "lock-version"
	// CompareVersion reads the version whose deletion was requested last, and then its key.
	CompareVersion Kind = "compare-version"
	// RemoveNewest deletes the version that was acknowledged last, which is usually the current one.
	RemoveNewest Kind = "remove-newest"
)

// Versions draws the operations of clients in a bucket with versions. They write a few keys, and read, list
// and delete the versions that they made. With locks, they also retain versions, or put them on legal hold.
// The ids of the operations begin with first.
func Versions(r *rand.Rand, nodes int, span time.Duration, first uint64, locks bool) (ops []Op) {
	clients, keys, n := 2+r.IntN(4), 1+r.IntN(4), 40+r.IntN(60)
	kinds := []Kind{Put, Put, Put, Put, Create, Delete, RemoveVersion, RemoveVersion, RemoveVersion,
		GetVersion, GetVersion, List, RemoveNewest, CompareVersion, CompareVersion}
	if locks {
		kinds = append(kinds, LockVersion, RemoveVersion, RemoveVersion)
	}
	for i := range n {
		op := Op{ID: first + uint64(i), Client: r.IntN(clients), Node: r.IntN(nodes), Signed: "hash",
			Kind: kinds[r.IntN(len(kinds))], Key: fmt.Sprintf("v/%d", r.IntN(keys)),
			Pause: time.Duration(r.Int64N(2 * int64(span) * int64(clients) / int64(n)))}
		if r.IntN(3) == 0 {
			op.Pause = 0
		}
		if op.Size = 16 + r.Int64N(200); r.IntN(5) == 0 {
			op.Size = 40_000 + r.Int64N(40_000) // in blocks
		}
		op.Max = []int{1, 3, 1000}[r.IntN(3)]
		lock := op.Kind == LockVersion || (op.Kind == Put || op.Kind == Create) && r.IntN(2) == 0
		if locks && lock {
			// Many end while the clients work, and some long after that.
			op.Retain = []time.Duration{-1, span, time.Hour, span / 2, span / 4, span / 8}[r.IntN(6)]
			if op.Retain > 0 {
				op.Retain = time.Second + time.Duration(r.Int64N(int64(op.Retain)))
			}
		}
		ops = append(ops, op)
	}
	return ops
}

// made is a version that a client was told of.
type made struct{ key, version string }

// versioned carries out operations on versions.
type versioned struct {
	*runner
	h    *check.VersionHistory
	made []made
	// removed is the version whose deletion was requested last.
	removed made
}

// RunVersions carries out a plan of Versions, as Run does.
func RunVersions(c Config, h *check.VersionHistory, p Plan) Stats {
	r := &versioned{runner: newRunner(c), h: h}
	r.clients("versions", p, r.do)
	return r.stats
}

// VerifyVersions reads every version that was acknowledged, and lists all, after everything was healed. It
// returns the event number before, for check.Versions.
func VerifyVersions(c Config, h *check.VersionHistory) (since int64) {
	r := &versioned{runner: newRunner(c), h: h}
	since = h.Now()
	var all []made
	for _, op := range h.Ops {
		if op.Outcome == check.OK && !op.ByID && (op.Kind == check.Put || op.Kind == check.Delete) {
			all = append(all, made{op.Key, op.Version})
		}
	}
	for i, v := range all {
		r.read(&Op{Node: i % len(r.c.At), Kind: GetVersion}, v)
	}
	for node := range r.c.At {
		r.list(&Op{Node: node, Kind: List, Max: 100})
	}
	for _, v := range h.Ops[len(h.Ops)-1].Listed { // and the versions that no client was told of
		if listed := (made{v.Key, v.Version}); !slices.Contains(all, listed) {
			r.read(&Op{Kind: GetVersion}, listed)
		}
	}
	keys := map[string]bool{}
	for i, v := range all {
		if !keys[v.key] {
			keys[v.key] = true
			r.head(&Op{Node: i % len(r.c.At), Kind: Head, Key: v.key})
		}
	}
	return since
}

// head asks which version is the present state of a key.
func (r *versioned) head(op *Op) {
	i := r.h.Begin(check.VersionOp{Kind: check.Head, Key: op.Key})
	ans := r.ask(op, ask{method: http.MethodGet, key: op.Key})
	outcome := check.Failed
	if ans.Response != nil && (ans.Status == http.StatusOK || ans.Status == http.StatusNotFound) {
		outcome = check.OK
		r.h.Ops[i].Version = ans.Header.Get("X-Amz-Version-Id")
	}
	r.h.Ops[i].Note = ans.name
	r.h.End(i, outcome, r.c.Sched.Now())
}

func (r *versioned) do(op *Op) {
	if slices.Contains([]Kind{GetVersion, RemoveVersion, RemoveNewest, LockVersion}, op.Kind) {
		if len(r.made) == 0 {
			return
		}
		v := r.made[op.ID*0x9e3779b97f4a7c15>>32%uint64(len(r.made))]
		switch op.Kind {
		case GetVersion:
			r.read(op, v)
		case LockVersion:
			r.lock(op, v)
		default:
			if op.Kind == RemoveNewest {
				v = r.made[len(r.made)-1]
			}
			r.removed = v
			r.write(op, check.VersionOp{Kind: check.Delete, Key: v.key, Version: v.version, ByID: true},
				ask{method: http.MethodDelete, key: v.key, query: "versionId=" + auth.EscapeQuery(v.version),
					header: http.Header{"X-Amz-Bypass-Governance-Retention": {"true"}}})
		}
		return
	}
	switch op.Kind {
	case List:
		r.list(op)
	case CompareVersion:
		if v := r.removed; v.key != "" {
			r.read(op, v)
			r.head(&Op{ID: op.ID, Client: op.Client, Node: op.Node, Kind: Head, Key: v.key})
		}
	case BeginUpload:
		r.ask(op, ask{method: http.MethodPost, key: op.Key, query: "uploads="})
	case Delete:
		r.write(op, check.VersionOp{Kind: check.Delete, Key: op.Key, Marker: true},
			ask{method: http.MethodDelete, key: op.Key})
	default:
		v := op.value()
		a := ask{method: http.MethodPut, key: op.Key, signed: op.Signed}.content(v, 0, v.size)
		a.header = http.Header{idHeader: {strconv.FormatUint(op.ID, 10)}}
		r.condition(op, a.header)
		until, date := r.until(op)
		switch {
		case op.Retain > 0:
			a.header.Set("X-Amz-Object-Lock-Mode", "COMPLIANCE")
			a.header.Set("X-Amz-Object-Lock-Retain-Until-Date", date)
		case op.Retain < 0:
			a.header.Set("X-Amz-Object-Lock-Legal-Hold", "ON")
		}
		r.write(op, check.VersionOp{Kind: check.Put, Key: op.Key, Value: check.ValueID(v.id), Until: until,
			Locks: locksOf(a.header)}, a)
	}
}

// locksOf returns the locks that the headers of a request or response name.
func locksOf(h http.Header) (locks []string) {
	if date := h.Get("X-Amz-Object-Lock-Retain-Until-Date"); date != "" {
		locks = append(locks, date)
	}
	if h.Get("X-Amz-Object-Lock-Legal-Hold") == "ON" {
		locks = append(locks, check.LegalHold)
	}
	return locks
}

// until returns when the lock of an operation ends, by the true time and as a date.
func (r *versioned) until(op *Op) (end time.Duration, date string) {
	switch {
	case op.Retain == 0:
		return 0, ""
	case op.Retain < 0:
		return math.MaxInt64, ""
	}
	at := r.c.Env.Wall().Add(op.Retain).Truncate(time.Millisecond)
	return r.c.Sched.Now() + at.Sub(r.c.Env.Wall()), at.UTC().Format("2006-01-02T15:04:05.000Z")
}

// lock retains a version, or puts it on legal hold.
func (r *versioned) lock(op *Op, v made) {
	until, date := r.until(op)
	what, document := "legal-hold", "<LegalHold><Status>ON</Status></LegalHold>"
	lock := check.LegalHold
	if op.Retain > 0 {
		lock = date
		what, document = "retention", "<Retention><Mode>COMPLIANCE</Mode><RetainUntilDate>"+date+
			"</RetainUntilDate></Retention>"
	}
	r.write(op, check.VersionOp{Kind: check.Lock, Key: v.key, Version: v.version, Until: until,
		Locks: []string{lock}},
		ask{method: http.MethodPut, key: v.key, query: what + "=&versionId=" + auth.EscapeQuery(v.version)}.
			text(document))
}

// write carries out an operation that makes or deletes a version.
func (r *versioned) write(op *Op, rec check.VersionOp, a ask) {
	i := r.h.Begin(rec)
	ans := r.ask(op, a)
	done := &r.h.Ops[i]
	done.Note = ans.name
	if ans.outcome == check.OK && rec.Version == "" {
		done.Version = ans.Header.Get("X-Amz-Version-Id")
		r.made = append(r.made, made{rec.Key, done.Version})
	}
	r.h.End(i, ans.outcome, r.c.Sched.Now())
}

// read reads a version as a whole.
func (r *versioned) read(op *Op, v made) {
	i := r.h.Begin(check.VersionOp{Kind: check.Get, Key: v.key, Version: v.version})
	ans := r.send(op, ask{method: http.MethodGet, key: v.key, query: "versionId=" +
		auth.EscapeQuery(v.version)})
	outcome := check.Failed
	r.h.Ops[i].Note = ans.name
	if ans.Response != nil {
		defer ans.Close()
		switch ans.Status {
		case http.StatusOK:
			content := &verifier{v: value{id: idOf(ans.Header)}}
			n, err := io.Copy(content, ans.Body)
			if err == nil && n == ans.Length {
				rec := &r.h.Ops[i] // which may have moved during the copy
				rec.Value, rec.Fault, outcome = check.ValueID(content.v.id), content.fault, check.OK
				rec.Locks = locksOf(ans.Header)
			}
		case http.StatusMethodNotAllowed:
			r.h.Ops[i].Marker, outcome = true, check.OK
		case http.StatusNotFound:
			outcome = check.OK
		}
	}
	ans.outcome = outcome
	r.count(op, ans)
	r.h.End(i, outcome, r.c.Sched.Now())
}

// versionPage is a page of ListObjectVersions.
type versionPage struct {
	XMLName             xml.Name `xml:"ListVersionsResult"`
	IsTruncated         bool
	NextKeyMarker       string
	NextVersionIdMarker string
	Elements            []struct { // in their order
		XMLName        xml.Name
		Key, VersionId string
		IsLatest       bool
		ETag           string
		Size           int64
	} `xml:",any"`
}

// versions returns the entries of a page.
func (p *versionPage) versions() (all []check.ListedVersion) {
	for _, e := range p.Elements {
		if marker := e.XMLName.Local == "DeleteMarker"; marker || e.XMLName.Local == "Version" {
			all = append(all, check.ListedVersion{Key: e.Key, Version: e.VersionId, Latest: e.IsLatest,
				Marker: marker, ETag: unquoted(e.ETag), Size: e.Size})
		}
	}
	return all
}

// list reads all pages of a listing of all versions.
func (r *versioned) list(op *Op) {
	i := r.h.Begin(check.VersionOp{Kind: check.List})
	var all []check.ListedVersion
	outcome, page := check.Failed, versionPage{IsTruncated: true}
	for range pagesMax {
		query := fmt.Sprintf("max-keys=%d&versions=", op.Max)
		if page.NextKeyMarker != "" {
			query = fmt.Sprintf("key-marker=%s&max-keys=%d&version-id-marker=%s&versions=",
				auth.EscapeQuery(page.NextKeyMarker), op.Max, auth.EscapeQuery(page.NextVersionIdMarker))
		}
		ans := r.ask(op, ask{method: http.MethodGet, query: query})
		page = versionPage{}
		r.h.Ops[i].Note = ans.name
		if ans.outcome != check.OK || !decode(ans.document, &page) {
			break
		}
		all = append(all, page.versions()...)
		if !page.IsTruncated {
			outcome = check.OK
			break
		}
	}
	r.h.Ops[i].Listed = all
	r.h.End(i, outcome, r.c.Sched.Now())
}
