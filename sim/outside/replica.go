package outside

import (
	"crypto/md5"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
)

// ItemPrefix precedes the sort key of a K2V item in Version.Key.
const ItemPrefix = "item:"

// Replica is one bucket of a store with optional versioning, and with one K2V partition key. It is a replication
// destination that reports each destruction as it happens. It has no tags, multipart uploads or authentication, and
// takes keys that need no escaping.
type Replica struct {
	Versioned bool
	// SetsDates makes it behave like granary with a key that may set dates, and OpaqueETags like a store with KMS.
	SetsDates, OpaqueETags bool
	Now                    func() time.Time
	// OnRemove is called after a version with content has been deleted, or has been replaced by a write.
	OnRemove func(v Version, replaced bool)
	// Versions holds the versions of all keys and the items, oldest first.
	Versions []Version

	lastID int
}

// Version is an object version, a delete marker or a K2V item of a Replica.
type Version struct {
	Key, ID  string
	Content  string // empty for a delete marker
	Modified time.Time
	Header   http.Header // of the request that wrote it
}

// History returns the versions of a key, oldest first.
func (s *Replica) History(key string) []Version {
	return slices.DeleteFunc(slices.Clone(s.Versions), func(v Version) bool { return v.Key != key })
}

// write adds a version. Without versioning it replaces the previous one, and empty content only deletes.
func (s *Replica) write(key, content string, h http.Header) Version {
	s.lastID++
	v := Version{Key: key, ID: strconv.Itoa(s.lastID), Content: content, Modified: s.Now(), Header: h}
	if date, err := http.ParseTime(h.Get("X-Granary-Last-Modified")); err == nil && s.SetsDates {
		v.Modified = date
	}

	old, keepsVersions := s.History(key), s.Versioned && !strings.HasPrefix(key, ItemPrefix)
	if keepsVersions || content != "" {
		s.Versions = append(s.Versions, v)
	}
	if !keepsVersions && len(old) > 0 {
		s.remove(old[0].ID, content != "")
	}
	return v
}

func (s *Replica) remove(id string, replaced bool) {
	i := slices.IndexFunc(s.Versions, func(v Version) bool { return v.ID == id })
	if i < 0 {
		return
	}
	v := s.Versions[i]
	s.Versions = slices.Delete(s.Versions, i, i+1)
	if v.Content != "" {
		s.OnRemove(v, replaced)
	}
}

// ServeHTTP implements http.Handler, for S3 and K2V requests alike.
func (s *Replica) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil || int64(len(body)) != r.ContentLength {
		panic(http.ErrAbortHandler)
	}
	if s.SetsDates {
		w.Header().Set("Server", "granary")
	}

	_, key, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	query := r.URL.Query()
	id := query.Get("versionId")
	switch {
	case key == "":
		s.serveBucket(w, r, body)
	case query.Has("tagging"), query.Has("uploads"):
		w.WriteHeader(http.StatusNotImplemented)
	case r.Method == http.MethodPut:
		s.setObjectHeaders(w.Header(), s.write(key, string(body), r.Header))
	case r.Method == http.MethodDelete && id != "":
		s.remove(id, false)
	case r.Method == http.MethodDelete:
		s.write(key, "", r.Header)
	default:
		found := slices.DeleteFunc(s.History(key), func(v Version) bool { return id != "" && v.ID != id })
		if len(found) == 0 || found[len(found)-1].Content == "" {
			writeNoSuchKey(w)
			return
		}
		v := found[len(found)-1]
		maps.Copy(w.Header(), v.Header)
		s.setObjectHeaders(w.Header(), v)
		w.Header().Set("Content-Length", strconv.Itoa(len(v.Content)))
	}
}

func (s *Replica) setObjectHeaders(h http.Header, v Version) {
	h.Set("Etag", fmt.Sprintf("%x", md5.Sum([]byte(v.Content))))
	if s.OpaqueETags {
		h.Set("Etag", "opaque"+v.ID)
	}
	h.Set("Last-Modified", v.Modified.UTC().Format(http.TimeFormat))
	if s.Versioned {
		h.Set("X-Amz-Version-Id", v.ID)
	}
}

func (s *Replica) serveBucket(w http.ResponseWriter, r *http.Request, body []byte) {
	switch query := r.URL.Query(); {
	case query.Has("list-type"):
		fmt.Fprint(w, "<ListBucketResult/>")
	case query.Has("versioning") && s.Versioned:
		fmt.Fprint(w, "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")
	case query.Has("versions"):
		fmt.Fprint(w, "<ListVersionsResult>")
		for _, v := range slices.Backward(s.History(query.Get("prefix"))) {
			element := "Version"
			if v.Content == "" {
				element = "DeleteMarker"
			}
			fmt.Fprintf(w, "<%s><Key>%s</Key><VersionId>%s</VersionId></%[1]s>", element, v.Key, v.ID)
		}
		fmt.Fprint(w, "</ListVersionsResult>")
	case r.Method == http.MethodHead: // the probe with an invalid date
		w.WriteHeader(http.StatusBadRequest)
	case r.Method == http.MethodPost && query.Has("search"):
		s.searchItems(w, body)
	case r.Method == http.MethodPost:
		s.writeItems(w, body)
	default:
		w.WriteHeader(http.StatusNotImplemented)
	}
}

func (s *Replica) searchItems(w http.ResponseWriter, body []byte) {
	var searches []struct {
		Start      string
		SingleItem bool
	}
	if json.Unmarshal(body, &searches) != nil {
		w.WriteHeader(http.StatusBadRequest)
		return
	}

	results := make([]map[string][]any, len(searches))
	for i, search := range searches {
		results[i] = map[string][]any{}
		for _, v := range s.Versions {
			if sk, ok := strings.CutPrefix(v.Key, ItemPrefix); ok && (sk == search.Start || !search.SingleItem) {
				item := map[string]any{"sk": sk, "ct": v.ID, "v": [][]byte{[]byte(v.Content)}}
				results[i]["items"] = append(results[i]["items"], item)
			}
		}
	}
	_ = json.NewEncoder(w).Encode(results) // writing to memory cannot fail
}

// writeItems applies a batch. It ignores causality tokens, so that the last write wins.
func (s *Replica) writeItems(w http.ResponseWriter, body []byte) {
	var writes []struct {
		SK string
		V  []byte
	}
	if json.Unmarshal(body, &writes) != nil {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	for _, write := range writes {
		s.write(ItemPrefix+write.SK, string(write.V), nil)
	}
}
